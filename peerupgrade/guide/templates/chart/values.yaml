# The image of the program is IMAGE:VERSION, or IMAGE:TAG. IMAGE@DIGEST is used as it is.
image: myapp
version: "1.0" # what the pods have installed
tag: ""

replicas: 3
port: 8000 # of the program
health: /healthz # path that answers 200 while the program works
user: 10001 # ID of the user and group of all containers; null: OpenShift chooses it

# More fields of the program's container, such as args, env and volumeMounts.
container:
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}

# More fields of the pods, such as nodeSelector, volumes and further containers.
pod:
  terminationGracePeriodSeconds: 60 # for the program and the agent together
annotations: {}
storageClassName: "" # of the volume with the state of the agent

agent:
  image: peerupgrade:0.7.0.dev0
  resources:
    requests: {cpu: 20m, memory: 96Mi}
    limits: {memory: 256Mi} # a quota of the namespace can also require a limit for cpu
  env: [] # more settings, or other values, such as {name: PEERUPGRADE_ZONE, value: a}
