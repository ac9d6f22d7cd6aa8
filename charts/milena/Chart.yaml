apiVersion: v2
name: milena
description: Operator for Milena, Kafka for Kubernetes
type: application
version: 0.4.0
appVersion: 0.4.0
# The -0 suffix also admits EKS and GKE versions such as v1.31.2-eks-7f9249a.
# v1.20.0 is not a supported cluster version. `helm template` assumes it if Helm was built without a
# Kubernetes version.
kubeVersion: ">=1.31.0-0 || 1.20.0"
keywords: [kafka, streaming, operator]
