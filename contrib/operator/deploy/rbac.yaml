apiVersion: v1
kind: ServiceAccount
metadata: {name: t4-operator, namespace: t4-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: t4-operator}
rules:
  - {apiGroups: [t4.internal], resources: [databases], verbs: [get, list, watch, patch]} # patch: the finalizer
  - {apiGroups: [t4.internal], resources: [databases/status], verbs: [update]}
  # Never grant these without the admission policy below, which limits them to the operator's own Secrets. It could not limit get or patch.
  # delete: a dry run returns the Secret, and OwnerReferencesPermissionEnforcement requires this right to change an owner.
  - {apiGroups: [""], resources: [secrets], verbs: [create, update, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: t4-operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: t4-operator}
subjects: [{kind: ServiceAccount, name: t4-operator, namespace: t4-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: t4-operator, namespace: t4-system}
rules:
  - {apiGroups: [t4.internal], resources: [fleets], verbs: [get, list, watch]}
  - {apiGroups: [t4.internal], resources: [fleets/status], verbs: [update]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, list]}
  - {apiGroups: [""], resources: [services], verbs: [get, create, update, delete]}
  # Leader election
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [t4-operator], verbs: [get, update]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: t4-operator, namespace: t4-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: t4-operator}
subjects: [{kind: ServiceAccount, name: t4-operator, namespace: t4-system}]
---
# RBAC cannot limit the operator to the objects that it has made, so this does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: t4-operator}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [secrets, services], operations: [CREATE, UPDATE, DELETE]}
      - {apiGroups: [kamaji.clastix.io], apiVersions: ["*"], resources: [datastores], operations: [CREATE, UPDATE, DELETE]}
      - {apiGroups: [t4.internal], apiVersions: ["*"], resources: [databases], operations: [UPDATE]}
  matchConditions:
    - name: operator
      expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:t4-operator$')
  variables:
    - {name: kind, expression: request.kind.kind}
    - {name: objects, expression: "[dyn(object), dyn(oldObject)].filter(o, o != null)"}
  validations:
    - expression: variables.kind != 'Secret' || variables.objects.all(o, o.type.startsWith('t4.internal/'))
      message: t4's operator may write only Secrets of its own types
    - expression: variables.kind != 'Secret' || request.operation != 'DELETE' || request.dryRun || dyn(oldObject).type == 't4.internal/record'
      message: t4's operator may delete a tenant's Secret only in a dry run
    - expression: >-
        !(variables.kind in ['Service', 'DataStore']) ||
        variables.objects.all(o, has(o.metadata.labels) && 't4.internal/record' in o.metadata.labels)
      message: t4's operator may write only objects with its own label
    - expression: variables.kind != 'Database' || dyn(object).spec == dyn(oldObject).spec
      message: t4's operator may not change a spec
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: t4-operator}
spec: {policyName: t4-operator, validationActions: [Deny]}
---
# Bind this in a namespace to let its users have databases.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: t4-tenant}
rules:
  - {apiGroups: [t4.internal], resources: [databases], verbs: [get, list, watch, create, update, patch, delete]}
