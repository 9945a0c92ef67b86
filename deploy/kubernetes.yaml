# kubectl apply -f deploy/kubernetes.yaml
#
# Three members of PD and three pods of stores. First make the image "flaredb" and the secret "certs" (docs/reference/containers.md).
apiVersion: v1
kind: Namespace
metadata:
  name: flaredb

---
apiVersion: v1
kind: Service
metadata:
  name: pd
  namespace: flaredb
spec:
  clusterIP: None
  publishNotReadyAddresses: true # they need each other to become ready
  selector: {app: pd}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}

---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pd
  namespace: flaredb
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: pd}

---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pd
  namespace: flaredb
spec:
  serviceName: pd
  replicas: 3
  podManagementPolicy: Parallel # no pod becomes ready alone
  selector:
    matchLabels: {app: pd}
  template:
    metadata:
      labels: {app: pd}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: pd}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app: pd}
      containers:
        - name: pd
          image: flaredb
          args:
            - pd
            - --name=$(POD)
            - --data-dir=/data
            - --labels=zone=$(ZONE),host=$(NODE)
            - --initial-stores=3
            - --isolation-level=address
            - --client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://$(POD).pd.flaredb.svc:2379
            - --peer-urls=https://0.0.0.0:2380
            - --advertise-peer-urls=https://$(POD).pd.flaredb.svc:2380
            - --initial-cluster=pd-0=https://pd-0.pd.flaredb.svc:2380,pd-1=https://pd-1.pd.flaredb.svc:2380,pd-2=https://pd-2.pd.flaredb.svc:2380
            - --join=https://pd-0.pd.flaredb.svc:2379,https://pd-1.pd.flaredb.svc:2379,https://pd-2.pd.flaredb.svc:2379
            - --cacert=/certs/ca.crt
            - --cert=/certs/node.crt
            - --key=/certs/node.key
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: FLAREDB_CA, value: /certs/ca.crt}
            - {name: FLAREDB_CERT, value: /certs/node.crt}
            - {name: FLAREDB_KEY, value: /certs/node.key}
          envFrom: # credentials for backups to a bucket
            - secretRef: {name: backups, optional: true}
          readinessProbe: # no livenessProbe: restarts under load would make things worse
            exec:
              command: [flaredb, ctl, ready, "localhost:2379"]
            periodSeconds: 10
            timeoutSeconds: 10
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: certs
          secret: {secretName: certs, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

---
apiVersion: v1
kind: Service
metadata:
  name: store
  namespace: flaredb
spec:
  clusterIP: None
  publishNotReadyAddresses: true # they need each other to become ready
  selector: {app: store}
  ports: # of a pod's first store; a headless service leads to all other ports too
    - {name: client, port: 20160}
    - {name: peer, port: 20170}
    - {name: status, port: 20180}

---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: store
  namespace: flaredb
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: store}

---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: store
  namespace: flaredb
spec:
  serviceName: store
  replicas: 3
  podManagementPolicy: Parallel # no pod becomes ready alone
  selector:
    matchLabels: {app: store}
  template:
    metadata:
      labels: {app: store}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: store}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app: store}
      containers:
        - name: store
          image: flaredb
          args:
            - server
            - --processes=auto
            - --data-dir=/data
            - --labels=zone=$(ZONE),host=$(NODE)
            - --pd-endpoints=pd-0.pd.flaredb.svc:2379,pd-1.pd.flaredb.svc:2379,pd-2.pd.flaredb.svc:2379
            - --addr=0.0.0.0:20160
            - --advertise-addr=$(POD).store.flaredb.svc:20160
            - --peer-addr=0.0.0.0:20170
            - --advertise-peer-addr=$(POD).store.flaredb.svc:20170
            - --status-addr=0.0.0.0:20180
            - --advertise-status-addr=$(POD).store.flaredb.svc:20180
            - --cacert=/certs/ca.crt
            - --cert=/certs/node.crt
            - --key=/certs/node.key
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: FLAREDB_CA, value: /certs/ca.crt}
            - {name: FLAREDB_CERT, value: /certs/node.crt}
            - {name: FLAREDB_KEY, value: /certs/node.key}
          readinessProbe: # no livenessProbe: restarts under load would make things worse
            exec:
              command: [flaredb, ctl, ready, --all, "localhost:20180"]
            periodSeconds: 10
            timeoutSeconds: 10
          resources: # a pod runs a store for each whole core and 1Gi of its limits; the half core is for compactions
            requests: {cpu: "1", memory: 2Gi}
            limits: {cpu: 1500m, memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: certs
          secret: {secretName: certs, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
