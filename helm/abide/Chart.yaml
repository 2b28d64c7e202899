apiVersion: v2
name: abide
description: Abide is a durable execution engine. Handlers run to completion even when nodes crash.
type: application
version: 0.9.0-dev
appVersion: 0.9.0-dev
kubeVersion: ">=1.27.0-0"
