// The @platformatic/kafka driver, for transactions only. Reads one JSON request and writes one JSON response per line
// (see lines.py).
import readline from 'node:readline'
import { inspect } from 'node:util'
import { Producer } from '@platformatic/kafka'

const PATIENCE = Number(process.env.MILENA_TEST_PATIENCE) * 1000
const RETRY_DELAY = 100
const decode = (text) => (text === null ? undefined : Buffer.from(text, 'base64'))

let bootstrapBrokers
const producers = new Map()

const operations = {
  hello({ bootstrap }) {
    bootstrapBrokers = bootstrap.split(',')
  },

  async transaction({ id, topic, records, commit }) {
    if (!producers.has(id)) {
      const patience = { timeout: PATIENCE, retries: PATIENCE / RETRY_DELAY, retryDelay: RETRY_DELAY }
      producers.set(id, new Producer({ clientId: 'tests', bootstrapBrokers, idempotent: true, transactionalId: id, ...patience }))
    }
    const transaction = await producers.get(id).beginTransaction()
    const messages = records.map(({ key, value, partition }) => ({ topic, partition, key: decode(key), value: decode(value) }))
    await transaction.send({ messages })
    await (commit ? transaction.commit() : transaction.abort())
  },
}

for await (const line of readline.createInterface({ input: process.stdin })) {
  const { op, ...request } = JSON.parse(line)
  let response
  try {
    response = { ok: (await operations[op](request)) ?? null }
  } catch (error) {
    // The broker's error is nested in the library's own errors.
    response = { error: error.name, code: null, message: inspect(error, { depth: 6 }) }
  }
  process.stdout.write(`${JSON.stringify(response)}\n`)
}
process.exit(0)
