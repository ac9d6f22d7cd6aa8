# What Bitnami's image runs of the user's before Kafka starts. This is sourced, so that its variables count.

[[ $0 == *run.sh || -n ${!KAFKA_CFG_*}${ALLOW_PLAINTEXT_LISTENER:-} ]] && is_bitnamis=yes || is_bitnamis=

# Commands that print a setting, such as the id from the host's name.
for command in KAFKA_{NODE_ID,BROKER_ID,CONTROLLER_QUORUM_VOTERS}_COMMAND BROKER_ID_COMMAND; do
  [ -n "${!command:-}" ] || continue
  setting=${command#KAFKA_}
  value=$(eval "${!command}")
  export "KAFKA_CFG_${setting%_COMMAND}=$value"
  unset "$command"
done

# Scripts for the first start, which the other images leave alone. One that needs the broker waits for it in the background.
if [ -n "$is_bitnamis" ] && [ ! -e /bitnami/kafka/.user_scripts_initialized ] &&
  compgen -G '/docker-entrypoint-initdb.d/*.sh' >/dev/null; then
  for script in /docker-entrypoint-initdb.d/*.sh; do
    echo "milena: running $script"
    if [ -x "$script" ]; then "$script"; else (. "$script"); fi
  done
  mkdir -p /bitnami/kafka
  touch /bitnami/kafka/.user_scripts_initialized
fi
