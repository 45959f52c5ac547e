# Three nodes of a program, upgraded pod by pod: each agent replaces its own pod when its turn comes.
# Needs Kubernetes 1.30 or newer. `peerupgrade guide kubernetes` explains it.
#
# First create the secrets, with the URL of your store:
#   peerupgrade keyring add --new --keyring gossip.keys
#   kubectl create secret generic {{ .Release.Name }}-agent --from-file=gossip.keys \
#     --from-literal=store=redis://... --from-literal=token="$(openssl rand -hex 32)"

# Clients use this Service: it has only pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-http
spec:
  selector: {app.kubernetes.io/name: {{ .Release.Name }}}
  ports:
    - {name: http, port: {{ .Values.port }}}
---
# Only for agents: they find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ .Release.Name }}}
  ports:
    - {name: agent, port: 8008}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel # the agents of a new cluster wait for each other
  updateStrategy: {type: OnDelete} # peerupgrade decides which pod is replaced, and when
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ .Release.Name }}
        app.kubernetes.io/version: {{ .Values.version | quote }} # the installed version: change it together with the image
      {{- with .Values.annotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Release.Name }}-agent
      enableServiceLinks: false
      {{- with omit .Values.pod "containers" "initContainers" "volumes" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- with .Values.user }}
        runAsUser: {{ int64 . }}
        runAsGroup: {{ int64 . }}
        fsGroup: {{ int64 . }}
        {{- end }}
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: agent
          image: {{ .Values.agent.image }}
          restartPolicy: Always # a sidecar: it starts before the program and stops after it
          env:
            {{- $settings := include "settings" . }}
            {{- with .Values.agent.env }}
            {{- $names := list }}
            {{- range . }}{{ $names = append $names .name }}{{ end }}
            {{- $kept := list }}
            {{- range fromYamlArray $settings }}
            {{- if not (has .name $names) }}{{ $kept = append $kept . }}{{ end }}
            {{- end }}
            {{- $settings = concat $kept . | toYaml }}
            {{- end }}
            {{- $settings | nindent 12 }}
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
            {{- toYaml .Values.agent.resources | nindent 12 }}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: state, mountPath: /var/lib/peerupgrade}
            - {name: keys, mountPath: /etc/peerupgrade, readOnly: true}
            - {name: acting, mountPath: /run/acting}
            - {name: tmp, mountPath: /tmp}
        {{- with .Values.pod.initContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      containers:
        - name: {{ .Release.Name }}
          {{- if contains "@" .Values.image }}
          image: {{ .Values.image }}
          {{- else }}
          image: {{ .Values.image }}:{{ .Values.tag | default .Values.version }}
          {{- end }}
          ports:
            - {name: http, containerPort: {{ .Values.port }}}
          {{- if not .Values.container.readinessProbe }}
          readinessProbe:
            httpGet: {path: {{ quote .Values.health }}, port: http}
          {{- end }}
          {{- if not .Values.container.lifecycle }}
          lifecycle: # requests still arrive until every proxy knows that the pod ends
            preStop: {sleep: {seconds: 5}}
          {{- end }}
          {{- with omit .Values.container "volumeMounts" }}
          {{- toYaml . | nindent 10 }}
          {{- end }}
          securityContext: *restricted
          volumeMounts:
            - {name: acting, mountPath: /run/acting, readOnly: true}
            {{- with .Values.container.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.pod.containers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: keys
          secret:
            secretName: {{ .Release.Name }}-agent
            items: [{key: gossip.keys, path: gossip.keys}]
            defaultMode: 0440
        - {name: acting, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        {{- with .Values.pod.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates: # a node must keep its state directory
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: 64Mi}
---
# Evictions respect it, those by `kubectl drain` and those by the agents alike.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # or a bad release could not be rolled back
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-agent
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}-agent
rules:
  - apiGroups: [""]
    resources: [pods]
    resourceNames: &pods [{{ range $i := until (int .Values.replicas) }}{{ if $i }}, {{ end }}{{ $.Release.Name }}-{{ $i }}{{ end }}] # one for each replica
    verbs: [get]
  - {apiGroups: [""], resources: [pods/eviction], resourceNames: *pods, verbs: [create]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ .Release.Name }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}-agent
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-agent}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}-agent}
{{- define "settings" -}}
- name: POD_IP
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
- {name: LOGNAME, value: agent} # author of commands; the user ID may have no name
- name: PEERUPGRADE_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: PEERUPGRADE_INSTALLED
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['app.kubernetes.io/version']"}}
- name: PEERUPGRADE_STORE
  valueFrom: {secretKeyRef: {name: {{ .Release.Name }}-agent, key: store}}
- name: PEERUPGRADE_TOKEN
  valueFrom: {secretKeyRef: {name: {{ .Release.Name }}-agent, key: token}}
- {name: PEERUPGRADE_CLUSTER, value: {{ .Release.Name }}}
- {name: PEERUPGRADE_BOOTSTRAP_EXPECT, value: {{ .Values.replicas | quote }}}
- {name: PEERUPGRADE_STEPS, value: kubernetes}
- {name: PEERUPGRADE_LISTEN, value: "[::]:8008"}
# For the probes. Restrict the port to this namespace, or give a certificate instead.
- {name: PEERUPGRADE_INSECURE_HTTP, value: "true"}
- {name: PEERUPGRADE_GOSSIP, value: "[::]:7946"}
- {name: PEERUPGRADE_ADVERTISE, value: "$(POD_IP):7946"}
- {name: PEERUPGRADE_JOIN, value: "{{ .Release.Name }}:7946"}
- {name: PEERUPGRADE_KEYRING, value: /etc/peerupgrade/gossip.keys}
- {name: PEERUPGRADE_HEALTH_URL, value: "http://localhost:{{ .Values.port }}{{ .Values.health }}"}
# The program reads the acting version from this file.
- name: PEERUPGRADE_ON_ACTING_COMMAND
  value: sh -c 'echo "$PEERUPGRADE_ACTING" >/run/acting/new && mv /run/acting/new /run/acting/version'
{{- end }}
