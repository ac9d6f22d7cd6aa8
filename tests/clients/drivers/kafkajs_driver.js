// The KafkaJS driver. Reads one JSON request and writes one JSON response per line (see lines.py).
'use strict'

const fs = require('node:fs')
const readline = require('node:readline')
const { Kafka, logLevel, CompressionTypes, CompressionCodecs, Partitioners } = require('kafkajs')

CompressionCodecs[CompressionTypes.Snappy] = require('kafkajs-snappy')

// Without this patch, an idle connection checks its queue 1,000 times per second.
const RequestQueue = require('kafkajs/src/network/requestQueue')
const scheduleCheck = RequestQueue.prototype.scheduleCheckPendingRequests
RequestQueue.prototype.scheduleCheckPendingRequests = function () {
  if (this.pending.length > 0) scheduleCheck.call(this)
}

const PATIENCE = Number(process.env.MILENA_TEST_PATIENCE) * 1000
const CODECS = { none: CompressionTypes.None, gzip: CompressionTypes.GZIP, snappy: CompressionTypes.Snappy }
const encode = (data) => (data === null || data === undefined ? null : Buffer.from(data).toString('base64'))
const decode = (text) => (text === null ? null : Buffer.from(text, 'base64'))

let kafka
const producers = new Map()
const members = new Map()

async function producerOf(key, options) {
  if (!producers.has(key)) {
    const made = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, ...options })
    await made.connect()
    producers.set(key, made)
  }
  return producers.get(key)
}

const messages = (records) =>
  records.map((record) => ({
    key: decode(record.key),
    value: decode(record.value),
    partition: record.partition ?? undefined,
    timestamp: record.timestamp === null ? undefined : String(record.timestamp),
    headers: headersOf(record.headers),
  }))

// A repeated header name maps to a list of values.
function headersOf(pairs) {
  const headers = {}
  for (const [name, value] of pairs) {
    headers[name] = name in headers ? [headers[name], decode(value)].flat() : decode(value)
  }
  return headers
}

const shown = (topic, partition, message) => ({
  topic,
  partition,
  offset: Number(message.offset),
  key: encode(message.key),
  value: encode(message.value),
  timestamp: Number(message.timestamp),
  timestamp_type: -1,
  headers: Object.entries(message.headers ?? {}).flatMap(([name, values]) =>
    [values].flat().map((value) => [name, encode(value)]),
  ),
})

class Member {
  constructor(options) {
    this.records = []
    this.error = null
    this.consumer = kafka.consumer({
      groupId: options.group,
      sessionTimeout: options.session_ms,
      heartbeatInterval: options.interval_ms ?? 500,
      metadataMaxAge: 5000,
      maxWaitTimeInMs: 100,
      readUncommitted: options.isolation === 'read_uncommitted',
      retry: { retries: 1000, maxRetryTime: 1000 },
    })
    this.consumer.on('consumer.crash', (event) => {
      if (!event.payload.restart) this.error = String(event.payload.error)
    })
  }

  async start({ topics, auto_commit: autoCommit = true }) {
    await this.consumer.connect()
    await this.consumer.subscribe({ topics, fromBeginning: true })
    await this.consumer.run({
      autoCommit,
      autoCommitInterval: 500,
      eachMessage: async ({ topic, partition, message }) => this.records.push(shown(topic, partition, message)),
    })
  }

  drain() {
    return { records: this.records.splice(0), error: this.error }
  }
}

async function withAdmin(action) {
  const admin = kafka.admin()
  await admin.connect()
  try {
    return await action(admin)
  } finally {
    await admin.disconnect()
  }
}

function loginOptions(login) {
  if (login === null) return {}
  const { mechanism, ca, user, password, token, certificate, key } = login
  const file = (path) => (path ? fs.readFileSync(path, 'utf8') : undefined)
  const sasl = token
    ? { mechanism: 'oauthbearer', oauthBearerProvider: async () => ({ value: file(token) }) }
    : { mechanism: mechanism?.toLowerCase(), username: user, password }
  return {
    ssl: ca ? { ca: [file(ca)], cert: file(certificate), key: file(key) } : false,
    sasl: mechanism ? sasl : undefined,
  }
}

const operations = {
  async hello({ bootstrap, login = null }) {
    kafka = new Kafka({
      ...loginOptions(login),
      clientId: 'tests',
      brokers: bootstrap.split(','),
      // With the default of 1 s, a busy machine causes retries, which lose and duplicate records on any broker.
      connectionTimeout: PATIENCE,
      logLevel: logLevel.ERROR,
      logCreator: () => (entry) => console.error(JSON.stringify(entry)),
      retry: { initialRetryTime: 50, maxRetryTime: 1000, retries: 1000 },
    })
    return require('kafkajs/package.json').version
  },

  async produce({ topic, records, acks = null, codec = 'none', idempotent = null }) {
    const producer = await producerOf(`idempotent ${idempotent}`, { idempotent: idempotent === true, allowAutoTopicCreation: true })
    const sent = await producer.send({
      topic,
      messages: messages(records),
      acks: acks === null || acks === 'all' ? -1 : acks,
      compression: CODECS[codec],
      timeout: PATIENCE,
    })
    // KafkaJS only returns the base offset of each partition.
    const next = new Map(sent.map(({ partition, baseOffset }) => [partition, Number(baseOffset)]))
    return records.map(({ partition }) => {
      const offset = next.get(partition)
      next.set(partition, offset + 1)
      return [partition, acks === 0 || offset === undefined ? null : offset]
    })
  },

  // KafkaJS only has group consumers.
  async consume({ topic, partitions, start, count, isolation }) {
    const member = new Member({ group: `reader-${process.pid}-${Math.random()}`, session_ms: 30000, isolation })
    await member.start({ topics: [topic], auto_commit: false })
    const offset = { earliest: '-2', latest: '-1' }[start] ?? String(start)
    partitions.forEach((partition) => member.consumer.seek({ topic, partition, offset }))
    const deadline = Date.now() + PATIENCE
    const wanted = () => member.records.filter((one) => start === 'earliest' || one.offset >= Number(start))
    while (wanted().length < count && Date.now() < deadline) await new Promise((done) => setTimeout(done, 20))
    await member.consumer.disconnect()
    return wanted()
  },

  offsets: ({ topic, partition, at }) =>
    withAdmin(async (admin) => {
      const limits = (await admin.fetchTopicOffsets(topic)).find((one) => one.partition === partition)
      if (at === 'earliest') return Number(limits.low)
      if (at === 'latest') return Number(limits.high)
      const found = (await admin.fetchTopicOffsetsByTimestamp(topic, at)).find((one) => one.partition === partition)
      // KafkaJS returns the end offset if no record has such a late timestamp.
      return found.offset === limits.high ? null : Number(found.offset)
    }),

  committed: ({ group, topic, partition }) =>
    withAdmin(async (admin) => {
      const [{ partitions }] = await admin.fetchOffsets({ groupId: group, topics: [topic] })
      const found = partitions.find((one) => one.partition === partition)
      return found === undefined || found.offset === '-1' ? [null, null] : [Number(found.offset), found.metadata]
    }),

  async transaction({ id, topic, records, commit }) {
    const producer = await producerOf(`transaction ${id}`, { transactionalId: id, maxInFlightRequests: 1, idempotent: true })
    const transaction = await producer.transaction()
    await transaction.send({ topic, messages: messages(records) })
    await (commit ? transaction.commit() : transaction.abort())
    return null
  },

  async join({ name, ...options }) {
    const member = new Member(options)
    members.set(name, member)
    // Not awaited, because it blocks until the first assignment.
    member.start(options).catch((error) => (member.error = String(error)))
    return null
  },

  drain: async ({ name }) => members.get(name).drain(),

  async commit({ name, offsets, metadata }) {
    const places = offsets.map(([topic, partition, offset]) => ({ topic, partition, offset: String(offset), metadata }))
    await members.get(name).consumer.commitOffsets(places)
    return null
  },

  async leave({ name }) {
    await members.get(name).consumer.disconnect()
    return members.get(name).drain()
  },
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const { op, ...request } = JSON.parse(line)
    let answer
    try {
      answer = { ok: (await operations[op](request)) ?? null }
    } catch (error) {
      console.error(error)
      answer = { error: error.name, code: error.code ?? error.cause?.code ?? null, message: String(error.message) }
    }
    process.stdout.write(`${JSON.stringify(answer)}\n`)
  }
  process.exit(0)
}

main()
