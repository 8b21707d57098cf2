# What the tests change in the chart's defaults.
image: localhost/hadal:1
# The lab has no kube-proxy.
namenode: {stableAddresses: false}
settings:
  # All nodes share a few cores with Kubernetes and the writers.
  ha: {lease_ttl: 3s, renew_interval: 500ms}
