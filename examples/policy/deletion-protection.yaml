# Denies the deletion of a resource unless it has the annotation `allow-deletion: "true"`. A forced sync that would
# delete and re-create the resource then fails instead, and so does pruning.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: kafka-deletion-protection
spec:
  matchConstraints:
    resourceRules:
    - apiGroups: [milena.dev]
      apiVersions: ["*"]
      operations: [DELETE]
      resources: [kafkaclusters, kafkatopics, kafkausers, kafkamirrors, kafkaconnects, kafkaconnectors]
  matchConditions:
  # Namespaces can still be deleted.
  - name: not-kubernetes
    expression: >-
      !(request.userInfo.username in ['system:kube-controller-manager',
      'system:serviceaccount:kube-system:namespace-controller', 'system:serviceaccount:kube-system:generic-garbage-collector'])
  # Brokers delete resources for Kafka clients and mirrors.
  - name: not-a-broker
    expression: >-
      !(request.userInfo.username.startsWith('system:serviceaccount:' + request.namespace + ':')
      && request.userInfo.username.endsWith('-broker'))
  # Change this if your operator has another namespace or ServiceAccount. It must be able to delete users.
  - name: not-the-operator
    expression: request.userInfo.username != 'system:serviceaccount:milena-system:milena'
  validations:
  - reason: Forbidden
    expression: oldObject.metadata.?annotations[?'allow-deletion'].orValue('') == 'true'
    message: >-
      this resource is protected. To delete it, first annotate it with allow-deletion=true. If a forced sync
      tried to replace it, `kubectl apply --dry-run=server` shows what is wrong with the manifest
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: kafka-deletion-protection
spec:
  policyName: kafka-deletion-protection
  validationActions: [Deny]
