# A private overlay of three or more nodes as a StatefulSet. To install it:
#
#   kubectl create secret generic tapestry-token --from-literal=token="$(openssl rand -hex 32)" --from-literal=secret="$(openssl rand -hex 32)"
#   kubectl apply -f deploy/kubernetes.yaml
#
# To upgrade it, run only the second command.
#
# The nodes find each other through the headless service, even before they are ready, so they form one overlay in any start order.
apiVersion: v1
kind: Service
metadata:
  name: tapestry-nodes
  labels: {app: tapestry}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: tapestry}
  ports:
    - {name: http, port: 8190}
---
# The service for clients: GET http://tapestry:8190/routing/v1/providers/CID.
apiVersion: v1
kind: Service
metadata:
  name: tapestry
  labels: {app: tapestry}
spec:
  selector: {app: tapestry}
  ports:
    - {name: http, port: 8190}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tapestry
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: tapestry}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tapestry
spec:
  serviceName: tapestry-nodes
  replicas: 3
  selector:
    matchLabels: {app: tapestry}
  template:
    metadata:
      labels: {app: tapestry}
    spec:
      # Kubernetes would otherwise set TAPESTRY_ variables for the service above, which collide with the daemon's settings.
      enableServiceLinks: false
      # TAPESTRY_LEAVE_DELAY plus TAPESTRY_LEAVE_TIMEOUT, with a margin.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: tapestry
          image: tapestry # built by deploy/Dockerfile
          env:
            # Only daemons get this secret. Clients get the token below, with which they can publish, but not join.
            - {name: TAPESTRY_SECRET_FILE, value: /etc/tapestry/secret}
            # Stored data belongs to the overlay's name, so that is in the Secret, where no upgrade changes it. The default is "default".
            - name: TAPESTRY_NETWORK
              valueFrom:
                secretKeyRef: {name: tapestry-token, key: network, optional: true}
            - {name: TAPESTRY_HTTP, value: ":8190"}
            - {name: TAPESTRY_SEED, value: "http://tapestry-nodes:8190"}
            - {name: TAPESTRY_HTTP_TOKEN_FILE, value: /etc/tapestry/token}
            # Probes have their own listener, whose connections clients cannot exhaust.
            - {name: TAPESTRY_HEALTH, value: ":8192"}
            # Clients behind a node port or an ingress share one address, so there is no limit per client.
            - {name: TAPESTRY_HTTP_CLIENT_CONNECTIONS, value: "0"}
            - {name: TAPESTRY_HTTP_RATE, value: "0"}
            # This replaces a preStop hook, for which the image has no shell. After SIGTERM the daemon is not ready, but keeps serving
            # until the endpoints of the service have been updated everywhere.
            - {name: TAPESTRY_LEAVE_DELAY, value: 5s}
            - {name: TAPESTRY_LEAVE_TIMEOUT, value: 10s}
            # Go's memory limit is 90 % of limits.memory below, unless GOMEMLIMIT is set.
            # Set TAPESTRY_ZONE if the nodes are in several zones.
          ports:
            - {name: http, containerPort: 8190}
            - {name: health, containerPort: 8192}
            - {name: quic, containerPort: 4160, protocol: UDP}
            - {name: tcp, containerPort: 4160}
          # A datastore of millions of objects takes a while to open.
          startupProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: health}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: state, mountPath: /var/lib/tapestry}
            - {name: token, mountPath: /etc/tapestry, readOnly: true}
      volumes:
        - name: token
          secret: {secretName: tapestry-token} # see the top of this file
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi
