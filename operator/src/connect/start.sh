# Starts a worker of Apache Kafka Connect. The arguments are options of the JVM.
# Images differ in their own scripts and in what those expect, so this one calls Java itself.
set -eu
config=${0%/*}

libs=
for folder in "${KAFKA_HOME:-/opt/kafka}/libs" /opt/kafka/libs /kafka/libs /opt/bitnami/kafka/libs /usr/share/java/kafka; do
  for jar in "$folder"/connect-runtime*.jar; do
    if [ -z "$libs" ] && [ -e "$jar" ]; then libs=$folder; fi
  done
done
if [ -z "$libs" ]; then
  echo "the image has no Kafka Connect in /opt/kafka, /kafka or /usr/share/java/kafka: set KAFKA_HOME in spec.pod.env" >&2
  exit 1
fi
classes="$libs/*${CLASSPATH:+:$CLASSPATH}"
for folder in /usr/share/java/confluent-common /usr/share/java/kafka-serde-tools /usr/share/java/confluent-telemetry \
  /etc/kafka-connect/jars; do
  if [ -d "$folder" ]; then classes="$classes:$folder/*"; fi
done

plugins=${MILENA_PLUGIN_PATH:-}
for folder in /mnt/milena/plugins "${libs%/*}/plugins" "${KAFKA_CONNECT_PLUGINS_DIR:-/kafka/connect}" \
  /usr/share/confluent-hub-components /usr/share/filestream-connectors; do
  case ",$plugins," in
    *",$folder,"*) ;;
    *) if [ -d "$folder" ]; then plugins=${plugins:+$plugins,}$folder; fi ;;
  esac
done
plugins=$plugins${CONNECT_PLUGIN_PATH:+${plugins:+,}$CONNECT_PLUGIN_PATH}

case $MILENA_POD_IP in
  *:*) host="[$MILENA_POD_IP]" ;;
  *) host=$MILENA_POD_IP ;;
esac
properties=${TMPDIR:-/tmp}/worker.properties
{
  cat "$config/worker.properties"
  echo "rest.advertised.host.name=$host"
  if [ -n "$plugins" ]; then echo "plugin.path=$plugins"; fi
} >"$properties"

java=java
if [ -x "${JAVA_HOME:-}/bin/java" ]; then java=$JAVA_HOME/bin/java; fi
# Log4j 2 prefers the setting of Log4j 1 where it finds one.
logging=-Dlog4j.configuration=file:$config/log4j.properties
for jar in "$libs"/log4j-core*.jar; do
  if [ -e "$jar" ]; then logging=-Dlog4j2.configurationFile=$config/log4j2.properties; fi
done
set -f
exec "$java" ${KAFKA_HEAP_OPTS:-${MILENA_HEAP:-}} -XX:+ExitOnOutOfMemoryError -Djava.awt.headless=true "$logging" \
  ${KAFKA_OPTS:-} "$@" -cp "$classes" org.apache.kafka.connect.cli.ConnectDistributed "$properties"
