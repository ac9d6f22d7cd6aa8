{{- if and .Values.rbac.create .Values.rbac.aggregate }}
{{- $name := printf "%s-%s" .Release.Namespace (include "milena.name" .) }}
# Restricts brokers to their own cluster's objects. RBAC cannot, because it matches on kind and name, and the
# cluster is in the spec.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-brokers
  labels:
    {{- include "milena.labels" . | nindent 4 }}
spec:
  # Brokers keep working if the policy cannot be evaluated.
  failurePolicy: Ignore
  paramKind: {apiVersion: milena.dev/v1alpha1, kind: KafkaCluster}
  matchConstraints:
    resourceRules:
    - apiGroups: [milena.dev]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE, DELETE]
      resources: [kafkatopics, kafkausers, kafkamirrors, kafkapartitions, kafkaconnectors]
  matchConditions:
  - name: may-be-a-broker
    expression: request.userInfo.username.startsWith('system:serviceaccount:') && request.userInfo.username.endsWith('-broker')
  variables:
  - name: isBroker
    expression: >-
      request.userInfo.username == 'system:serviceaccount:' + request.namespace + ':' + params.metadata.name + '-broker'
  - name: clusters
    expression: >-
      request.resource.resource == 'kafkaconnectors' ? [] :
      (object == null ? [] : [object.spec.cluster]) + (oldObject == null ? [] : [oldObject.spec.cluster])
  validations:
  - expression: "!variables.isBroker || variables.clusters.all(cluster, cluster == params.metadata.name)"
    messageExpression: "'brokers of ' + params.metadata.name + ' may change only objects of their own cluster'"
  # By changing spec.source, a broker could make the operator send it any Secret in the namespace.
  - expression: >-
      !variables.isBroker || request.resource.resource != 'kafkamirrors' || object != null && oldObject != null
      && object.spec.all(field, field == 'serving' || field in oldObject.spec && object.spec[field] == oldObject.spec[field])
      && oldObject.spec.all(field, field == 'serving' || field in object.spec)
    message: brokers may change spec.serving of a KafkaMirror, and nothing else
  # A connector's spec can refer to Secrets too, and its annotations can reset its offsets.
  - expression: >-
      !variables.isBroker || request.resource.resource != 'kafkaconnectors' || object != null && oldObject != null
      && object.spec == oldObject.spec
      && (!has(object.metadata.annotations) || object.metadata.annotations.all(key, key == 'milena.dev/restart'
        || has(oldObject.metadata.annotations) && key in oldObject.metadata.annotations
        && object.metadata.annotations[key] == oldObject.metadata.annotations[key]))
    message: brokers may restart a KafkaConnector, and nothing else
---
# Applies in every namespace, once per KafkaCluster.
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
# In their own KafkaCluster, brokers may only change what Kafka's tools change: configs and quotas.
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
  variables:
  - name: isBroker
    expression: >-
      request.userInfo.username == 'system:serviceaccount:' + request.namespace + ':' + request.name + '-broker'
  - name: settings
    expression: "['config', 'configByBroker', 'configByGroup', 'quotas']"
  validations:
  - expression: >-
      !variables.isBroker || object.spec.all(field, field in variables.settings
        || field in oldObject.spec && object.spec[field] == oldObject.spec[field])
      && oldObject.spec.all(field, field in variables.settings || field in object.spec)
    message: brokers may change configs and quotas of their KafkaCluster, and nothing else
  # The operator builds the pods from this annotation.
  - expression: >-
      !variables.isBroker || object.metadata.?annotations[?'milena.dev/accepted-spec'].orValue('')
      == oldObject.metadata.?annotations[?'milena.dev/accepted-spec'].orValue('')
    message: brokers may not change the accepted spec of their KafkaCluster
  # This annotation puts configs into effect without the operator. Administrators can act as brokers anyway.
  - expression: >-
      variables.isBroker || object.metadata.?annotations[?'milena.dev/accepted-config'].orValue('')
      in ['', oldObject.metadata.?annotations[?'milena.dev/accepted-config'].orValue('')]
      || authorizer.group('milena.dev').resource('kafkaclusters').subresource('status')
      .namespace(request.namespace).check('patch').allowed()
    reason: Forbidden
    message: only brokers may set the annotation milena.dev/accepted-config; remove it from the manifest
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
