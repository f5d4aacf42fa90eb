name: Bug report
description: Standby does not do what its manual says.
labels: [bug]
body:
  - type: textarea
    id: behavior
    attributes:
      label: What happened?
      description: Say what you did, what you expected, and when it happened. Quote any error in full.
    validations:
      required: true
  - type: textarea
    id: report
    attributes:
      label: The plugin's report
      description: >-
        Run `kubectl standby report CLUSTER -n NAMESPACE`, and attach the zip file. It has the cluster's objects, Events
        and logs, and no Secrets. Issues are public, and logs can name your keys and clients, so read it first. If there
        is no cluster, paste the command and its output instead.
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: Standby's version or commit, the Kubernetes distribution, and the client library.
    validations:
      required: true
