# Three nodes of a program, upgraded pod by pod: each agent replaces its own pod when its turn comes.
# Needs Kubernetes 1.30 or newer. `peerupgrade guide kubernetes` explains it.
#
# First create the secrets, with the URL of your store:
#   peerupgrade keyring add --new --keyring gossip.keys
#   kubectl create secret generic myapp-agent --from-file=gossip.keys \
#     --from-literal=store=redis://... --from-literal=token="$(openssl rand -hex 32)"

# Clients use this Service: it has only pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: myapp-http
spec:
  selector: {app.kubernetes.io/name: myapp}
  ports:
    - {name: http, port: 8000}
---
# Only for agents: they find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: myapp
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: myapp}
  ports:
    - {name: agent, port: 8008}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: myapp
spec:
  serviceName: myapp
  replicas: 3
  podManagementPolicy: Parallel # the agents of a new cluster wait for each other
  updateStrategy: {type: OnDelete} # peerupgrade decides which pod is replaced, and when
  selector:
    matchLabels: {app.kubernetes.io/name: myapp}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: myapp
        app.kubernetes.io/version: "1.0" # the installed version: change it together with the image
    spec:
      serviceAccountName: myapp-agent
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: agent
          image: peerupgrade:0.7.0.dev0
          restartPolicy: Always # a sidecar: it starts before the program and stops after it
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: LOGNAME, value: agent} # author of commands; the user ID may have no name
            - name: PEERUPGRADE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: PEERUPGRADE_INSTALLED
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['app.kubernetes.io/version']"}}
            - name: PEERUPGRADE_STORE
              valueFrom: {secretKeyRef: {name: myapp-agent, key: store}}
            - name: PEERUPGRADE_TOKEN
              valueFrom: {secretKeyRef: {name: myapp-agent, key: token}}
            - {name: PEERUPGRADE_CLUSTER, value: myapp}
            - {name: PEERUPGRADE_BOOTSTRAP_EXPECT, value: "3"}
            - {name: PEERUPGRADE_STEPS, value: kubernetes}
            - {name: PEERUPGRADE_LISTEN, value: "[::]:8008"}
            # For the probes. Restrict the port to this namespace, or give a certificate instead.
            - {name: PEERUPGRADE_INSECURE_HTTP, value: "true"}
            - {name: PEERUPGRADE_GOSSIP, value: "[::]:7946"}
            - {name: PEERUPGRADE_ADVERTISE, value: "$(POD_IP):7946"}
            - {name: PEERUPGRADE_JOIN, value: "myapp:7946"}
            - {name: PEERUPGRADE_KEYRING, value: /etc/peerupgrade/gossip.keys}
            - {name: PEERUPGRADE_HEALTH_URL, value: "http://localhost:8000/healthz"}
            # The program reads the acting version from this file.
            - name: PEERUPGRADE_ON_ACTING_COMMAND
              value: sh -c 'echo "$PEERUPGRADE_ACTING" >/run/acting/new && mv /run/acting/new /run/acting/version'
          ports:
            - {name: agent, containerPort: 8008}
            - {name: gossip, containerPort: 7946, protocol: UDP}
            - {name: gossip-tcp, containerPort: 7946}
          startupProbe: # the program starts after this, so it finds the acting version
            exec: {command: [test, -s, /run/acting/version]}
            periodSeconds: 1
            failureThreshold: 3600 # a new cluster waits for all its agents
          livenessProbe:
            httpGet: {path: /livez, port: agent}
          readinessProbe: # a drained node gets no requests
            httpGet: {path: /readyz, port: agent}
            periodSeconds: 2
            failureThreshold: 1
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 96Mi
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: state, mountPath: /var/lib/peerupgrade}
            - {name: keys, mountPath: /etc/peerupgrade, readOnly: true}
            - {name: acting, mountPath: /run/acting}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: myapp
          image: myapp:1.0
          ports:
            - {name: http, containerPort: 8000}
          readinessProbe:
            httpGet: {path: "/healthz", port: http}
          lifecycle: # requests still arrive until every proxy knows that the pod ends
            preStop: {sleep: {seconds: 5}}
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext: *restricted
          volumeMounts:
            - {name: acting, mountPath: /run/acting, readOnly: true}
      volumes:
        - name: keys
          secret:
            secretName: myapp-agent
            items: [{key: gossip.keys, path: gossip.keys}]
            defaultMode: 0440
        - {name: acting, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates: # a node must keep its state directory
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 64Mi}
---
# Evictions respect it, those by `kubectl drain` and those by the agents alike.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: myapp
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # or a bad release could not be rolled back
  selector:
    matchLabels: {app.kubernetes.io/name: myapp}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: myapp-agent
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: myapp-agent
rules:
  - apiGroups: [""]
    resources: [pods]
    resourceNames: &pods [myapp-0, myapp-1, myapp-2] # one for each replica
    verbs: [get]
  - {apiGroups: [""], resources: [pods/eviction], resourceNames: *pods, verbs: [create]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [myapp], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: myapp-agent
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: myapp-agent}
subjects:
  - {kind: ServiceAccount, name: myapp-agent}
