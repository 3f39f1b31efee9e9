# Part of kustomization.yaml: a further field that `images:` rewrites, also in overlays.
images:
- kind: Deployment
  path: spec/template/metadata/annotations/quorate.dev\/image
