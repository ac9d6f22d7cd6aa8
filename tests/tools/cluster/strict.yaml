# The admission rules of `STRICT=1 cluster up`. They stand in for a service mesh's injector, and for common
# policies of Kyverno and Gatekeeper. `cluster restrict NAMESPACE` subjects a namespace to them.
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: {name: sidecar}
spec:
  reinvocationPolicy: Never
  matchConstraints:
    namespaceSelector: {matchLabels: {milena.test/strict: "true"}}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  matchConditions: [{name: long-running, expression: object.spec.restartPolicy == 'Always'}]
  mutations:
  # The sidecar becomes the first container, like Linkerd's proxy. It intercepts no traffic.
  - patchType: JSONPatch
    jsonPatch:
      expression: >-
        [JSONPatch{op: 'add', path: '/spec/containers/0', value: {'name': 'sidecar', 'image': 'milena.test/pause:1'}},
         JSONPatch{op: 'add', path: '/spec/containers/0/resources', value: {
           'requests': {'cpu': '1m', 'memory': '8Mi'}, 'limits': {'memory': '32Mi'}}},
         JSONPatch{op: 'add', path: '/spec/containers/0/securityContext', value: {
           'allowPrivilegeEscalation': false, 'readOnlyRootFilesystem': true}},
         JSONPatch{op: 'add', path: '/spec/containers/0/securityContext/runAsUser', value: 1337},
         JSONPatch{op: 'add', path: '/spec/containers/0/securityContext/capabilities', value: {'drop': ['ALL']}}]
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: {name: sidecar}
spec: {policyName: sidecar}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: best-practices}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {milena.test/strict: "true"}}
    resourceRules:
    - apiGroups: ["", policy, rbac.authorization.k8s.io]
      apiVersions: [v1]
      operations: [CREATE, UPDATE]
      resources: [pods, services, poddisruptionbudgets, roles]
  variables:
  - {name: kind, expression: request.kind.kind}
  - name: containers
    expression: "variables.kind == 'Pod' ? object.spec.containers + object.spec.?initContainers.orValue([]) : []"
  validations:
  - message: the label app.kubernetes.io/name is required
    expression: object.metadata.?labels['app.kubernetes.io/name'].hasValue()
  - message: images must come from an allowed registry, with a tag other than latest
    expression: variables.containers.all(c, c.image.matches('^milena[.](dev|test)/.+:') && !c.image.endsWith(':latest'))
  - message: CPU and memory requests and a memory limit are required
    expression: >-
      variables.containers.all(c, has(c.resources.requests.cpu) && has(c.resources.requests.memory) && has(c.resources.limits.memory))
  - message: the root file system must be read-only
    expression: variables.containers.all(c, c.securityContext.readOnlyRootFilesystem)
  - message: different liveness and readiness probes are required
    expression: >-
      variables.kind != 'Pod' || object.spec.restartPolicy != 'Always'
      || object.spec.containers.all(c, c.name == 'sidecar' || c.livenessProbe != c.readinessProbe)
  - message: the default ServiceAccount is not allowed
    expression: variables.kind != 'Pod' || object.spec.serviceAccountName != 'default'
  - message: node ports and external IPs are not allowed
    expression: variables.kind != 'Service' || object.spec.type != 'NodePort' && !has(object.spec.externalIPs)
  - message: maxUnavailable must not be 0
    expression: variables.kind != 'PodDisruptionBudget' || !(string(object.spec.?maxUnavailable.orValue(1)) in ['0', '0%'])
  - message: wildcards are not allowed in Roles
    expression: variables.kind != 'Role' || object.rules.all(rule, !('*' in rule.verbs + rule.resources))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: best-practices}
spec: {policyName: best-practices, validationActions: [Deny]}
