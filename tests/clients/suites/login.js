'use strict'
// Sends one record with kafkajs, using the credentials that logins.py passes as JSON.
const { Kafka, logLevel } = require('kafkajs')
const { readFileSync } = require('fs')

async function writeAs ({ address, topic, value, authority, keystore, mechanism, user, secret }) {
  const own = keystore && readFileSync(keystore)
  const producer = new Kafka({
    brokers: [address],
    ssl: { ca: readFileSync(authority), key: own, cert: own },
    sasl: mechanism && { mechanism, username: user, password: secret, oauthBearerProvider: async () => ({ value: secret }) },
    logLevel: logLevel.NOTHING,
    connectionTimeout: 10000,
    retry: { retries: 0 },
  }).producer()
  await producer.connect()
  await producer.send({ topic, messages: [{ value }] })
  await producer.disconnect()
}

writeAs(JSON.parse(process.argv[2])).catch(error => {
  console.error(error.message)
  process.exit(1)
})
