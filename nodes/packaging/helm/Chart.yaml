apiVersion: v2
name: hadal
description: A highly available file system that is compatible with HDFS
# The chart is released with Hadal, so keep both versions equal to the one in Cargo.toml.
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.27.0-0"
