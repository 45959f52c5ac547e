apiVersion: v2
name: peerupgrade
version: 1.0.0
description: A program whose pods upgrade each other, one after the other, while all of them act at one version.
type: application
kubeVersion: ">=1.30.0-0"
