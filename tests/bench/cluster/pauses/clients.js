// The KafkaJS clients of test_vanished_node.py, which describes the arguments and the output.
const net = require('node:net')
const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka } = require('kafkajs')

const [bootstrap, name] = process.argv.slice(3)
const timeout = Number(process.argv[5])
const topic = 'pauses'
const logCreator = () => entry => console.error(JSON.stringify(entry.log))
const socketFactory = ({ host, port, onConnect }) => {
  const socket = net.connect({ host, port }, onConnect)
  return socket.setTimeout(timeout, () => socket.destroy(new Error('idle or unresponsive')))
}
const kafka = new Kafka({ brokers: [bootstrap], logCreator, ...(timeout && { socketFactory, connectionTimeout: 2000 }) })

async function produce() {
  const producer = kafka.producer(timeout ? { idempotent: true, maxInFlightRequests: 1 } : {})
  await producer.connect()
  for (let number = 0; ; number++) {
    for (const partition of [0, 1, 2]) {
      const value = `${name}/${partition}/${number}`
      await producer
        .send({ topic, messages: [{ partition, value }] })
        .then(() => console.log(`producer ${partition} ${value}`), console.error)
    }
    await sleep(500)
  }
}

async function consume() {
  const options = {
    maxInFlightRequests: 1, maxWaitTimeInMs: 1000, sessionTimeout: 6000, heartbeatInterval: 1000, retry: { retries: 1 },
  }
  const consumer = kafka.consumer({ groupId: name, ...(timeout && options) })
  await consumer.connect()
  await consumer.subscribe({ topic })
  await consumer.run({ eachBatch: async ({ batch }) => console.log(`consumer ${batch.partition} -`) })
}

produce()
consume()
