apiVersion: v2
name: abide
description: A cluster of Abide nodes
version: 0.1.17
appVersion: 0.1.17
# The image has no shell, so preStop needs the sleep action.
kubeVersion: ">=1.30.0-0"
