apiVersion: v2
name: tenure
description: A distributed lock service, as three or five nodes or as servers over a database
home: https://tenure.invalid/repository
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.32.0-0"
