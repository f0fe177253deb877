# Apply namespace.yaml and crds.yaml first. They are not listed here, because kubectl delete -k would then delete
# all fleets, all Databases and their CAs together with the operator.
resources: [rbac.yaml, operator.yaml]
