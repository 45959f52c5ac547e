# Serves the metrics of a cluster to Prometheus, beside the Deployment of deployment.yaml or the
# StatefulSet of the chart. Change only the lines marked CHANGE, and scrape myapp-metrics:8008.
apiVersion: v1
kind: Service
metadata:
  name: &name myapp-metrics # CHANGE: one name for each cluster
spec:
  selector: {app.kubernetes.io/name: *name}
  ports:
    - {name: metrics, port: 8008, targetPort: metrics}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: &name myapp-metrics # CHANGE: the same name
spec:
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: *name}
  template:
    metadata:
      labels: {app.kubernetes.io/name: *name}
    spec:
      enableServiceLinks: false # a Service named peerupgrade would set PEERUPGRADE_ variables
      automountServiceAccountToken: false
      containers:
        - name: exporter
          image: peerupgrade:0.7.0.dev0 # CHANGE: where you have pushed the image of peerupgrade
          # With --public, every pod may read the metrics. To prevent that, use --token-file.
          args: [exporter, --listen, "[::]:8008", --public]
          envFrom: # CHANGE: whatever sets PEERUPGRADE_STORE and PEERUPGRADE_CLUSTER for your nodes
            - secretRef: {name: myapp-peerupgrade}
          ports:
            - {name: metrics, containerPort: 8008}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            initialDelaySeconds: 30
          resources:
            requests: {cpu: 10m, memory: 96Mi}
            limits: {memory: 256Mi}
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
