# Runs the user hooks that Bitnami's image runs before Kafka starts. Source this file so that its exports take
# effect.

[[ $0 == *run.sh || -n ${!KAFKA_CFG_*}${ALLOW_PLAINTEXT_LISTENER:-} ]] && is_bitnamis=yes || is_bitnamis=

# Commands that print a config value, such as a node ID derived from the host name.
for command in KAFKA_{NODE_ID,BROKER_ID,CONTROLLER_QUORUM_VOTERS}_COMMAND BROKER_ID_COMMAND; do
  [ -n "${!command:-}" ] || continue
  setting=${command#KAFKA_}
  value=$(eval "${!command}")
  export "KAFKA_CFG_${setting%_COMMAND}=$value"
  unset "$command"
done

# First-start scripts, which only Bitnami's image runs. A script that needs the broker must wait for it in the
# background.
if [ -n "$is_bitnamis" ] && [ ! -e /bitnami/kafka/.user_scripts_initialized ] &&
  compgen -G '/docker-entrypoint-initdb.d/*.sh' >/dev/null; then
  for script in /docker-entrypoint-initdb.d/*.sh; do
    echo "milena: running $script"
    if [ -x "$script" ]; then "$script"; else (. "$script"); fi
  done
  mkdir -p /bitnami/kafka
  touch /bitnami/kafka/.user_scripts_initialized
fi
