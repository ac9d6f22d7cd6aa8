apiVersion: v2
name: milena
description: The operator of Milena, Kafka for Kubernetes
type: application
version: 0.2.0
appVersion: 0.2.0
# With -0 the versions of EKS and GKE count, too: v1.31.2-eks-7f9249a.
# v1.20.0 is no cluster: it is what `helm template` assumes where Helm was built without a version of Kubernetes.
kubeVersion: ">=1.31.0-0 || 1.20.0"
keywords: [kafka, streaming, operator]
