{{- $api := .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy" }}
{{- if and .Values.rbac.create .Values.rbac.aggregate $api }}
{{- $name := printf "%s-%s" .Release.Namespace (include "milena.name" .) }}
# What RBAC cannot say of brokers. It grants by kind and name, and which cluster a topic belongs to stands in its spec.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-brokers
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  # Brokers serve on where this cannot be judged.
  failurePolicy: Ignore
  paramKind: {apiVersion: milena.dev/v1alpha1, kind: KafkaCluster}
  matchConstraints:
    resourceRules:
    - apiGroups: [milena.dev]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE, DELETE]
      resources: [kafkatopics, kafkausers, kafkamirrors, kafkapartitions]
  matchConditions:
  - name: may-be-a-broker
    expression: request.userInfo.username.startsWith('system:serviceaccount:') && request.userInfo.username.endsWith('-broker')
  variables:
  - name: isBroker
    expression: >-
      request.userInfo.username == 'system:serviceaccount:' + request.namespace + ':' + params.metadata.name + '-broker'
  - name: clusters
    expression: >-
      (object == null ? [] : [object.spec.cluster]) + (oldObject == null ? [] : [oldObject.spec.cluster])
  validations:
  - expression: "!variables.isBroker || variables.clusters.all(cluster, cluster == params.metadata.name)"
    messageExpression: "'brokers of ' + params.metadata.name + ' may change what belongs to their own cluster alone'"
  # With spec.source a broker could have the operator hand it any Secret of the namespace.
  - expression: >-
      !variables.isBroker || request.resource.resource != 'kafkamirrors' || object != null && oldObject != null
      && object.spec.all(field, field == 'serving' || field in oldObject.spec && object.spec[field] == oldObject.spec[field])
      && oldObject.spec.all(field, field == 'serving' || field in object.spec)
    message: brokers may change spec.serving of a KafkaMirror, and nothing else
---
# In every namespace, for each KafkaCluster there.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-brokers
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-brokers
  validationActions: [Deny]
  paramRef: {selector: {}, parameterNotFoundAction: Allow}
---
# Of their own KafkaCluster brokers change what Kafka's tools do: settings and quotas.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-broker-settings
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
    - apiGroups: [milena.dev]
      apiVersions: ["*"]
      operations: [UPDATE]
      resources: [kafkaclusters]
  matchConditions:
  - name: is-its-broker
    expression: >-
      request.userInfo.username == 'system:serviceaccount:' + request.namespace + ':' + request.name + '-broker'
  variables:
  - name: settings
    expression: "['config', 'configByBroker', 'configByGroup', 'quotas']"
  validations:
  - expression: >-
      object.spec.all(field, field in variables.settings
        || field in oldObject.spec && object.spec[field] == oldObject.spec[field])
      && oldObject.spec.all(field, field in variables.settings || field in object.spec)
    message: brokers may change settings and quotas of their KafkaCluster, and nothing else
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-broker-settings
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-broker-settings
  validationActions: [Deny]
{{- end }}
