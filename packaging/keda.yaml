# Scales two Deployments of consumers with KEDA: `billing` by a group's lag, and `mailer` by a queue's runnable messages.
# It assumes a release named pilgrimage in the same namespace, `default`, and an API key of a viewer:
#
#   pilgrimage user create keda --role viewer --no-password
#   pilgrimage api-key create keda --user keda
#   kubectl create secret generic pilgrimage-keda --from-literal=token=KEY
#
# KEDA ignores a trigger's `ca` with bearer authentication. If the certificate is from a private CA, as the chart's
# own is, mount `ca.crt` of the Secret pilgrimage-tls into /custom/ca of KEDA's operator.
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: pilgrimage
spec:
  secretTargetRef:
    - { parameter: token, name: pilgrimage-keda, key: token }
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: billing
spec:
  scaleTargetRef:
    name: billing
  minReplicaCount: 0
  # Members beyond the number of partitions get none.
  maxReplicaCount: 12
  triggers:
    - type: metrics-api
      metadata:
        # With `topics`, records count before the group exists, so that the first consumer is started.
        url: https://pilgrimage.default.svc:8080/v1/groups/billing/lag?topics=orders
        valueLocation: lag
        # Records per consumer.
        targetValue: "1000"
        authMode: bearer
      authenticationRef:
        name: pilgrimage
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: mailer
spec:
  scaleTargetRef:
    name: mailer
  # Workers that keep up can have nothing runnable at every poll, so 0 would stop them while jobs keep coming.
  minReplicaCount: 1
  maxReplicaCount: 50
  triggers:
    - type: metrics-api
      metadata:
        # Create the queue first (`pilgrimage queue set mails --topic mails`): until then it reports 0.
        url: https://pilgrimage.default.svc:8080/v1/queues/mails/backlog
        # Unlike `backlog`, this leaves out what a pause or a limit holds back.
        valueLocation: runnable
        # The jobs that one pod runs at once.
        targetValue: "20"
        authMode: bearer
      authenticationRef:
        name: pilgrimage
