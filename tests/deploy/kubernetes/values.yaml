# What the tests change in the chart's defaults.
image: localhost/hadal:1
settings:
  # All nodes share a few cores with Kubernetes and the writers.
  ha: {lease_ttl: 3s, renew_interval: 500ms}
