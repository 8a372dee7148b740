{{- /*
Why not something simpler:
- OrderedReady waits, but starts no second pod before the first is ready, which takes a majority.
- maxUnavailable of a StatefulSet needs a feature gate.
- A preStop hook can wait only until the grace period ends.
*/}}
{{- if and (not .Values.database.existingSecret) (eq .Values.updateStrategy "RollingUpdate") }}
{{- $name := include "tenure.name" . -}}
# An update of a StatefulSet ignores the disruption budget, and failed pods with lower numbers. This makes it wait.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}.{{ .Release.Namespace }}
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
  validations:
    - message: the update waits until all other nodes are ready
      expression: >-
        params.endpoints.filter(e,
        e.targetRef.name != oldObject.metadata.name && e.conditions.serving && !e.conditions.terminating
        ).size() >= {{ sub .Values.replicas 1 }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}.{{ .Release.Namespace }}
spec:
  policyName: {{ $name }}.{{ .Release.Namespace }}
  validationActions: [Deny]
  paramRef:
    selector:
      matchLabels: { kubernetes.io/service-name: {{ $name }}-peers }
    # Otherwise nobody could delete the pods once the service is gone.
    parameterNotFoundAction: Allow
{{- end }}
