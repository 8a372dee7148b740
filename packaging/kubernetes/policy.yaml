# Admission policies for the nodes of all namespaces: see docs/operate/kubernetes.md.
# Generated from the chart by packaging/manifests.sh.
---
# An update of a StatefulSet ignores the disruption budget, and failed pods with lower numbers. This makes it wait.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tenure.all-namespaces
spec:
  paramKind: { apiVersion: discovery.k8s.io/v1, kind: EndpointSlice }
  matchConstraints:
    objectSelector: { matchLabels: { app.kubernetes.io/name: tenure } }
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
        variables.others.size() >= 2 &&
        variables.others.all(e, e.conditions.serving && !e.conditions.terminating)
---
# Stopped nodes remain members. This refuses a rollback to fewer nodes, so it must outlast revisions without it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tenure.all-namespaces.replicas
spec:
  matchConstraints:
    resourceRules:
      - { apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], resourceNames: [tenure], operations: [UPDATE] }
  validations:
    - message: "fewer pods would endanger the majority of the cluster: keep replicas as it was"
      expression: object.spec.replicas >= oldObject.spec.replicas || object.spec.replicas == 0
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tenure.all-namespaces
spec:
  policyName: tenure.all-namespaces
  validationActions: [Deny]
  paramRef:
    selector:
      matchLabels: { kubernetes.io/service-name: tenure-peers }
    # Otherwise nobody could delete the pods once the service is gone.
    parameterNotFoundAction: Allow
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tenure.all-namespaces.replicas
spec:
  policyName: tenure.all-namespaces.replicas
  validationActions: [Deny]
