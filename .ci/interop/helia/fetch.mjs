// Checks that the JavaScript client of the Delegated Routing V1 API can read a daemon's provider and
// peer records, and that Helia can use them to fetch a file from a content store.
//
//     node fetch.mjs URL ROOT SERVER NAME SHA256
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { withBitswap } from '@helia/bitswap'
import { delegatedHTTPRouter } from '@helia/delegated-routing-client'
import { delegatedRoutingV1HttpApiClient } from '@helia/delegated-routing-v1-http-api-client'
import { withLibp2pLight } from '@helia/libp2p'
import { unixfs } from '@helia/unixfs'
import { identify } from '@libp2p/identify'
import { defaultLogger } from '@libp2p/logger'
import { noise } from '@libp2p/noise'
import { peerIdFromString } from '@libp2p/peer-id'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { createHeliaLight } from 'helia'
import { CID } from 'multiformats/cid'

// When the client has enough results, it cancels a locked response stream and does not catch the error.
process.on('unhandledRejection', (e) => { if (e?.code !== 'ERR_INVALID_STATE') throw e })

const [url, root, server, name, sha256] = process.argv.slice(2)
const cid = CID.parse(root)
const peer = peerIdFromString(server)
const all = async (found) => { const some = []; for await (const f of found) some.push(f); return some }

const client = delegatedRoutingV1HttpApiClient({ url })({ logger: defaultLogger() })
for (const record of [...await all(client.getProviders(cid)), ...await all(client.getPeers(peer))]) {
  assert.equal(record.ID.toString(), peer.toCID().toString())
  assert.ok(record.Addrs.length > 0)
}
const providers = await all(client.getProviders(cid))
assert.equal(providers.length, 1)
assert.equal(typeof providers[0].tapestry.rttMs, 'number')
assert.equal((await all(client.getPeers(peer))).length, 1)
const unpublished = CID.parse('bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku')
assert.equal((await all(client.getProviders(unpublished))).length, 0)
console.log('client: read provider and peer records')

const helia = withBitswap(withLibp2pLight(createHeliaLight(), {
  transports: [tcp()], connectionEncrypters: [noise()], streamMuxers: [yamux()], services: { identify: identify() }
}))
helia.addRouter(delegatedHTTPRouter({ url }))
await helia.start()
const hash = createHash('sha256')
let bytes = 0
for await (const part of unixfs(helia).cat(cid, { path: name, signal: AbortSignal.timeout(30_000) })) {
  hash.update(part)
  bytes += part.length
}
assert.equal(hash.digest('hex'), sha256)
console.log(`helia: fetched and verified ${bytes} bytes of ${name}`)
await helia.stop()
process.exit(0)
