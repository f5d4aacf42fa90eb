# The test machine stands in for a Prometheus pod, which the policies admit to the metrics.
apiVersion: cilium.io/v2
kind: CiliumClusterwideNetworkPolicy
metadata:
  name: test-machine
spec:
  endpointSelector: {}
  enableDefaultDeny: {ingress: false, egress: false}
  ingress:
    - fromEntities: [world]
      toPorts:
        - ports:
            - {port: "2382", protocol: TCP}
            - {port: "8080", protocol: TCP}
