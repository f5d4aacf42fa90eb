name: Feature request
description: Standby lacks something that you need.
labels: [enhancement]
body:
  - type: textarea
    id: goal
    attributes:
      label: What do you want to do?
      description: Describe the task, and how you get it done today.
    validations:
      required: true
  - type: textarea
    id: report
    attributes:
      label: The plugin's report
      description: >-
        If this is about a cluster that you run, attach the file of `kubectl standby report CLUSTER -n NAMESPACE`. Issues
        are public, so read it first.
