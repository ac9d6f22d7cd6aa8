apiVersion: v2
name: milena
description: The operator of Milena, Kafka for Kubernetes
type: application
version: 0.2.0
appVersion: 0.2.0
keywords: [kafka, streaming, operator]
