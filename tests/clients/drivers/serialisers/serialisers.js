// Confluent's JavaScript serializers and registry client, with the same commands and schemas as the Python driver.
const assert = require('node:assert/strict')
const confluent = require('@confluentinc/schemaregistry')
const { create, createFileRegistry } = require('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')

const [url, command, ...rest] = process.argv.slice(2)
const VALUE = confluent.SerdeType.VALUE
const ORDER = { id: 'o-1', total: { cents: 250 } }
const MONEY = { type: 'record', name: 'Money', fields: [{ name: 'cents', type: 'int' }] }
const JSON_ORDER = { title: 'Order', type: 'object', properties: { id: { type: 'string' }, total: { type: 'object' } } }

const connect = () => new confluent.SchemaRegistryClient({ baseURLs: [url] })

function avroOrder(...more) {
  const fields = [{ name: 'id', type: 'string' }, { name: 'total', type: MONEY }, ...more]
  return { schemaType: 'AVRO', schema: JSON.stringify({ type: 'record', name: 'Order', fields }) }
}

function protobufOrder() {
  const field = (name, number, type, more) => ({ name, number, type, label: 1, jsonName: name, ...more })
  const order = { name: 'Order', field: [field('id', 1, 9), field('total', 2, 11, { typeName: '.shop.Money' })] }
  const file = [
    { name: 'shop/money.proto', messageType: [{ name: 'Money', field: [field('cents', 1, 5)] }] },
    { name: 'shop/order.proto', dependency: ['shop/money.proto'], messageType: [{ name: 'Nothing' }, order] },
  ].map((one) => ({ ...one, package: 'shop', syntax: 'proto3' }))
  return createFileRegistry(create(FileDescriptorSetSchema, { file })).getMessage('shop.Order')
}

async function write(prefix) {
  const registry = connect()
  await registry.register(`${prefix}-avro-value`, avroOrder(), false)
  await registry.register(`${prefix}-json-value`, { schemaType: 'JSON', schema: JSON.stringify(JSON_ORDER) }, false)
  const [latest, order] = [{ useLatestVersion: true }, protobufOrder()]
  const protobuf = new confluent.ProtobufSerializer(registry, VALUE, { autoRegisterSchemas: true })
  protobuf.registry.add(order)
  const hex = async (serialiser, kind, value) => (await serialiser.serialize(`${prefix}-${kind}`, value)).toString('hex')
  return {
    avro: await hex(new confluent.AvroSerializer(registry, VALUE, latest), 'avro', ORDER),
    json: await hex(new confluent.JsonSerializer(registry, VALUE, { ...latest, validate: true }), 'json', ORDER),
    protobuf: await hex(protobuf, 'protobuf', create(order, ORDER)),
  }
}

async function read(prefix, written) {
  const readers = { avro: confluent.AvroDeserializer, json: confluent.JsonDeserializer, protobuf: confluent.ProtobufDeserializer }
  const found = {}
  for (const [kind, record] of Object.entries(JSON.parse(written))) {
    found[kind] = await new readers[kind](connect(), VALUE, {}).deserialize(`${prefix}-${kind}`, Buffer.from(record, 'hex'))
  }
  return found
}

async function administer(subject) {
  const registry = connect()
  const [first, second] = [avroOrder(), avroOrder({ name: 'note', type: 'string', default: '' })]
  const breaking = avroOrder({ name: 'due', type: 'long' })
  const id = await registry.register(subject, first, false)
  const marked = await registry.registerFullResponse(subject, { ...second, metadata: { properties: { major: '2' } } }, false)
  assert.deepEqual(await registry.getAllVersions(subject), [1, 2])
  assert.equal(await connect().getId(subject, first, false), id)
  assert.equal((await connect().getLatestWithMetadata(subject, { major: '2' }, false)).id, marked.id)
  assert.deepEqual(JSON.parse((await connect().getByGuid(marked.guid)).schema), JSON.parse(second.schema))
  await assert.rejects(registry.register(subject, breaking, false), { status: 409 })
  await registry.updateCompatibility(subject, 'NONE')
  await registry.register(subject, breaking, false)
  assert.equal(await registry.deleteSubjectVersion(subject, 3, false), 3)
  assert.deepEqual(await registry.deleteSubject(subject, false), [1, 2])
  await assert.rejects(connect().getAllVersions(subject), { status: 404, errorCode: 40401 })
  return 'done'
}

const withoutTypes = (name, value) => (name.startsWith('$') ? undefined : value)
const commands = { write, read, administer }
commands[command](...rest).then((result) => console.log(JSON.stringify(result, withoutTypes)))
