# Set your image and the number of nodes here, then run `kubectl apply -k deploy/kubernetes`. You can also list this
# folder in the `resources` of your own kustomization. Do not change the namespace, because it is part of the nodes'
# names.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# Add backup.yaml to make backups on a schedule, feed.yaml to export the feed, ingest.yaml to bill a play log, and
# serve.yaml for serve-only nodes under an autoscaler.
resources: [andante.yaml]
images:
  - { name: andante, newName: andante, newTag: latest }
replicas:
  - { name: andante, count: 3 }
