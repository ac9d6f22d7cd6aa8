# Argo CD health checks for Milena's resources. To install them:
#   kubectl patch configmap argocd-cm -n argocd --patch-file examples/argocd/health-checks.yaml
# All kinds share one script. KafkaPartitions have no status and need no check.
apiVersion: v1
kind: ConfigMap
metadata:
  name: argocd-cm
data:
  resource.customizations.health.milena.dev_KafkaCluster: &script |
    -- Reasons of Ready=False that clear without intervention, or when another resource of the sync is ready.
    local progressing = {
      AddressUnknown = true, Changing = true, ClusterNotFound = true, ConnectNotFound = true, Cutting = true,
      DelegateNotReady = true, Hibernating = true, NoTasks = true, RecordsFound = true, Restoring = true,
      Returning = true, RollingUpdate = true, Scaling = true, ScalingDown = true, Starting = true, UserNotReady = true,
      WaitingForBrokers = true, WaitingForRecords = true, WaitingForRegistry = true, WorkersNotReady = true,
    }

    local status = obj.status or {}
    local conditions = {}
    for _, condition in ipairs(status.conditions or {}) do
      conditions[condition.type] = condition
    end
    local ready, paused, applied = conditions.Ready, conditions.Paused, conditions.SpecApplied

    local function result(health, condition)
      return {status = health, message = (condition.reason or condition.type) .. ": " .. (condition.message or "")}
    end

    -- This comes first, because the observedGeneration of a paused KafkaCluster does not advance.
    if paused and paused.status == "True" then
      return result("Suspended", paused)
    end
    if not ready or status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "Waiting for the operator"}
    end
    if ready.status == "True" then
      return result("Healthy", applied and applied.status == "False" and applied or ready)
    end
    if ready.reason == "Paused" or ready.reason == "Hibernated" then
      return result("Suspended", ready)
    end
    return result(progressing[ready.reason] and "Progressing" or "Degraded", ready)
  resource.customizations.health.milena.dev_KafkaConnect: *script
  resource.customizations.health.milena.dev_KafkaConnector: *script
  resource.customizations.health.milena.dev_KafkaMirror: *script
  resource.customizations.health.milena.dev_KafkaSchema: *script
  resource.customizations.health.milena.dev_KafkaTopic: *script
  resource.customizations.health.milena.dev_KafkaUser: *script
