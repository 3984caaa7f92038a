apiVersion: v2
name: tapestry-mirror
description: A peer-to-peer mirror of container images and models on every node
type: application
version: 0.2.0
kubeVersion: ">=1.25.0-0"
