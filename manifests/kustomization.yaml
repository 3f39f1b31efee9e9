# The operator, as a base for your overlay. One entry of `images:` for the name `quorate` there sets the image of the operator, and
# with it that of members, backups and sidecars. Apply crds/ first. See docs/reference/operator-options.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- quorate-operator.yaml
configurations:
- kustomize-images.yaml

# QUORATE_IMAGE comes from an annotation, which `images:` can address. A path to the variable would match every variable of every
# Deployment in the overlay, and rewrite a value such as quorate:2181.
patches:
- patch: |
    apiVersion: apps/v1
    kind: Deployment
    metadata:
      name: quorate-operator
      namespace: quorate-system
    spec:
      template:
        spec:
          containers:
          - name: operator
            env:
            - name: QUORATE_IMAGE
              value: null
              valueFrom:
                fieldRef:
                  fieldPath: metadata.annotations['quorate.dev/image']
replacements:
- source:
    kind: Deployment
    fieldPath: spec.template.spec.containers.[name=operator].image
  targets:
  - select:
      kind: Deployment
    fieldPaths:
    - spec.template.metadata.annotations.[quorate.dev/image]
    options:
      create: true
