apiVersion: v2
name: hadal
description: A highly available file system that is compatible with HDFS
version: 0.1.0
kubeVersion: ">=1.27.0-0"
