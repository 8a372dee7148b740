{{- /*
Why not something simpler:
- OrderedReady waits, but starts no second pod before the first is ready, which takes a majority.
- maxUnavailable of a StatefulSet needs a feature gate.
- A preStop hook can wait only until the grace period ends.
*/}}
{{- if and (not .Values.database.existingSecret) (eq .Values.updateStrategy "RollingUpdate") }}
{{- /* Once such a policy is deleted, these API servers stop watching its parameters, for later policies, too. */}}
{{- $isKept := semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version }}
{{- $name := include "tenure.name" . -}}
# An update of a StatefulSet ignores the disruption budget, and failed pods with lower numbers. This makes it wait.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}.{{ .Release.Namespace }}
  {{- include "tenure.labels" (list .) }}
  {{- if $isKept }}
  annotations: { helm.sh/resource-policy: keep }
  {{- end }}
spec:
  paramKind: { apiVersion: discovery.k8s.io/v1, kind: EndpointSlice }
  matchConstraints:
    namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: {{ quote .Release.Namespace }} } }
    objectSelector: { matchLabels: { {{ include "tenure.label" . }} } }
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE] }
  matchConditions:
    - name: by-the-controller
      expression: request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
    - name: pod-is-ready
      expression: oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
  variables:
    - name: others
      expression: params.endpoints.filter(e, e.targetRef.name != oldObject.metadata.name)
  validations:
    - message: the update waits until all other nodes are ready
      expression: >-
        variables.others.size() >= {{ sub .Values.replicas 1 }} &&
        variables.others.all(e, e.conditions.serving && !e.conditions.terminating)
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}.{{ .Release.Namespace }}
  {{- include "tenure.labels" (list .) }}
  {{- if $isKept }}
  annotations: { helm.sh/resource-policy: keep }
  {{- end }}
spec:
  policyName: {{ $name }}.{{ .Release.Namespace }}
  validationActions: [Deny]
  paramRef:
    selector:
      matchLabels: { kubernetes.io/service-name: {{ $name }}-peers }
    # Otherwise nobody could delete the pods once the service is gone.
    parameterNotFoundAction: Allow
---
# Stopped nodes remain members. This refuses a rollback to fewer nodes, so it must outlast revisions without it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}.{{ .Release.Namespace }}.replicas
  {{- include "tenure.labels" (list .) }}
  annotations: { helm.sh/resource-policy: keep }
spec:
  matchConstraints:
    namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: {{ quote .Release.Namespace }} } }
    resourceRules:
      - { apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], resourceNames: [{{ $name }}], operations: [UPDATE] }
  validations:
    - message: "fewer pods would endanger the majority of the cluster: keep replicas as it was"
      expression: object.spec.replicas >= oldObject.spec.replicas || object.spec.replicas == 0
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}.{{ .Release.Namespace }}.replicas
  {{- include "tenure.labels" (list .) }}
  annotations: { helm.sh/resource-policy: keep }
spec:
  policyName: {{ $name }}.{{ .Release.Namespace }}.replicas
  validationActions: [Deny]
{{- end }}
