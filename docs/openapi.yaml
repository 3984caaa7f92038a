openapi: 3.0.3
info:
  title: Tapestry HTTP API
  version: "1"
  description: |
    The API of `tapestry daemon --http`, and the probes and metrics of `--health` and `--admin`.
    Tags name the listeners of each operation. See guides/stores.md for examples and limits.

    Later releases may add fields. Errors are plain text. HEAD works wherever GET does. The schema
    of an `application/x-ndjson` stream describes one line.

    On `--http`, an unknown path has status 400, and so has a query parameter that only other routes
    take. An unknown method has status 405, or 501 below `/routing/v1`, which is the
    [Delegated Routing V1 API](https://specs.ipfs.tech/routing/http-routing-v1/).

    In a private overlay, status 403 also means that a web page or host name is refused (operations/access.md).
servers:
  - url: http://{address}
    variables:
      address: {default: "127.0.0.1:8190"}
tags:
  - {name: http, description: Served on --http.}
  - {name: health, description: Served on --health and --admin.}
security: []

paths:
  /routing/v1/providers/{cid}:
    parameters:
      - {name: cid, in: path, required: true, schema: {$ref: "#/components/schemas/Identifier"}}
    get:
      operationId: findProviders
      tags: [http]
      summary: Find the providers of any CID with the same multihash, nearest to the daemon first.
      parameters: &filters
        - name: filter-addrs
          in: query
          description: Multiaddr protocols to require, or with `!` to exclude.
          explode: false
          schema: {type: array, maxItems: 64, items: {type: string}}
        - name: filter-protocols
          in: query
          description: Transfer protocols. Only delegated providers advertise any, so all others match `unknown`.
          explode: false
          schema: {type: array, maxItems: 64, items: {type: string}}
      responses:
        "200":
          description: Up to 100 records, or 1000 in a stream. An empty list means that there is definitely no provider.
          headers:
            Cache-Control:
              description: Allows caching until the first lease expires, so that caches drop a dead provider when the overlay does.
              schema: {type: string}
            Tapestry-Incomplete:
              description: The list has reached its limit, or the roots could not list all. In a stream, this is a trailer.
              schema: {type: boolean}
          content:
            application/json:
              schema:
                type: object
                required: [Providers]
                properties:
                  Providers: {type: array, maxItems: 100, items: {$ref: "#/components/schemas/PeerRecord"}}
            application/x-ndjson:
              schema: {$ref: "#/components/schemas/PeerRecord"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Foreign"}
        "422": {$ref: "#/components/responses/BadKey"}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Timeout"}
    options: &preflight
      tags: [http]
      summary: CORS preflight.
      responses:
        "204": {description: The origin and all request headers are allowed.}
        "403": {$ref: "#/components/responses/Foreign"}
        "429": {$ref: "#/components/responses/RateLimit"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /routing/v1/providers: &provide
    put:
      tags: [http]
      summary: Publish records that their providers have signed (IPIP-526). Requires --http-guests.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Providers: {type: array, maxItems: 1000, items: {$ref: "#/components/schemas/SignedRecord"}}
      responses:
        "200":
          description: One result for each record.
          content:
            application/json:
              schema:
                type: object
                required: [ProvideResults]
                properties:
                  ProvideResults:
                    type: array
                    items:
                      type: object
                      required: [Schema, Protocol, AdvisoryTTL]
                      properties:
                        Schema: {type: string, enum: [bitswap]}
                        Protocol: {type: string}
                        AdvisoryTTL: {type: integer, format: int64, description: Nanoseconds until the record expires.}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403":
          description: A record is invalid, unsigned or expired.
          content: &text
            text/plain:
              schema: {type: string}
        "408": {$ref: "#/components/responses/SlowBody"}
        "413": {$ref: "#/components/responses/LargeBody"}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "501": {description: The daemon runs without --http-guests., content: *text}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Timeout"}
    options: *preflight
  /routing/v1/providers/: *provide

  /routing/v1/peers/{peer}:
    parameters:
      - {name: peer, in: path, required: true, schema: {$ref: "#/components/schemas/PeerID"}}
    get:
      operationId: findPeer
      tags: [http]
      summary: Find the addresses of a peer.
      parameters: *filters
      responses: &peers
        "200":
          description: The peers, if any.
          content:
            application/json:
              schema:
                type: object
                required: [Peers]
                properties:
                  Peers: {type: array, nullable: true, items: {$ref: "#/components/schemas/PeerRecord"}}
            application/x-ndjson:
              schema: {$ref: "#/components/schemas/PeerRecord"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Foreign"}
        "422": {$ref: "#/components/responses/BadKey"}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Timeout"}
    options: *preflight

  /routing/v1/dht/closest/peers/{key}:
    parameters:
      - {name: key, in: path, required: true, schema: {$ref: "#/components/schemas/Identifier"}}
    get:
      operationId: findRoots
      tags: [http]
      summary: Find the roots of a CID or peer ID.
      responses: *peers
    options: *preflight

  /routing/v1/ipns/{name}:
    parameters:
      - {name: name, in: path, required: true, description: A peer ID as a CID., schema: {$ref: "#/components/schemas/PeerID"}}
    get:
      operationId: getIPNS
      tags: [http]
      summary: Read an IPNS record.
      responses:
        "200":
          description: The record, or text if there is none.
          content:
            application/vnd.ipfs.ipns-record: {}
            text/plain: {}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Foreign"}
        "406": {description: Accept excludes IPNS records., content: *text}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Timeout"}
    put:
      operationId: putIPNS
      tags: [http]
      summary: Store an IPNS record of up to 10 KiB that the name's owner has signed.
      requestBody:
        required: true
        content:
          application/vnd.ipfs.ipns-record:
            schema: {type: string, format: binary}
      responses:
        "200": {description: The record is stored.}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Foreign"}
        "406": {description: Content-Type is not that of an IPNS record., content: *text}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Timeout"}
    options: *preflight

  /tapestry/v1/objects/{object}:
    get:
      operationId: locateObject
      tags: [http]
      summary: Find the servers of any object.
      parameters: &lookup
        - &object {name: object, in: path, required: true, description: "A SHA-256, GUID, CID or multihash, or a path that begins with `./`.", schema: {$ref: "#/components/schemas/Identifier"}}
        - &app {name: app, in: query, schema: {$ref: "#/components/schemas/App"}}
        - &zone {name: zone, in: query, description: Prefer servers in this zone., schema: {type: string}}
        - &local
          name: local
          in: query
          description: Return only servers in `zone`, or without it, in the daemon's zone.
          schema: {type: boolean, default: false}
        - &within
          name: within
          in: query
          description: Return only servers within this round-trip time of the daemon, and ask only nodes that are about as near.
          schema: {type: string, example: 10ms}
        - &limit {name: limit, in: query, description: "Without it, stores that are much farther than the nearest may be omitted.", schema: {type: integer, minimum: 1, maximum: 16, default: 4}}
        - &paths {name: paths, in: query, description: "All objects are paths, with or without `./`.", schema: {type: boolean, default: false}}
      responses:
        "200":
          description: The servers, nearest to the daemon first.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Replicas"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Foreign"}
        "404": {description: "The object definitely has no such server, or with `within`, none was found nearby.", content: *text}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Timeout"}

  /tapestry/v1/objects/{object}/watch:
    get:
      operationId: watchObject
      tags: [http]
      summary: Stream the servers of an object as they change.
      description: Watches may use a quarter of --http-requests, and at most 256.
      parameters:
        - *object
        - *app
        - *zone
        - *local
        - *limit
        - *paths
        - name: incomplete
          in: query
          description: Set `incomplete` in each list that may lack servers, and send another line when that changes.
          schema: {type: boolean, default: false}
      responses:
        "200":
          description: >-
            The current servers, and another line within a second of each change, or within ten of
            a change in the health of a store. The stream ends after ten minutes, or when the daemon stops; then request it again.
            Every 15 s, a space is sent as a keep-alive. It begins the next line, so the stream may end with a repetition of its latest list.
          content:
            application/x-ndjson:
              schema: {$ref: "#/components/schemas/Replicas"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Foreign"}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Timeout"}

  /tapestry/v1/objects/locate:
    post:
      operationId: locateObjects
      tags: [http]
      summary: Find the servers of many objects.
      description: Without the token, each object counts as a request, and the stream is paced to --http-rate.
      security: [{}, {token: []}]
      parameters: [*app, *zone, *local, *within, *limit, *paths]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [objects]
              additionalProperties: false
              properties:
                app: {$ref: "#/components/schemas/App"}
                objects: {type: array, maxItems: 10000, items: {$ref: "#/components/schemas/Identifier"}}
      responses:
        "200":
          description: One line for each object, in the order in which the lookups end.
          content:
            application/x-ndjson:
              schema: {$ref: "#/components/schemas/Result"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Foreign"}
        "408": {$ref: "#/components/responses/SlowBody"}
        "413": {$ref: "#/components/responses/LargeBody"}
        "429": {$ref: "#/components/responses/RateLimit"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /tapestry/v1/nearest/{object}:
    get:
      operationId: redirectToObject
      tags: [http]
      summary: Redirect to an object at its nearest healthy store.
      parameters: [*object, *app, *zone, *local, *within, *paths]
      responses:
        "302":
          description: If the store's URL has no placeholder, the object is appended to its path.
          headers:
            Location: {required: true, schema: {type: string}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Foreign"}
        "404": {description: "No healthy store has the object, its last server has died, or with `within`, none was found nearby.", content: *text}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Timeout"}

  /tapestry/v1/paths/{app}/{path}:
    get:
      operationId: redirectToPath
      tags: [http]
      summary: Redirect to a path at its nearest healthy store, or else at the application's origin.
      description: >-
        A request with the token is refused. The query is passed on to the origin, so `within` is a segment before the application,
        as in `/tapestry/v1/paths/within=10ms/{app}/{path}`.
      parameters:
        - {name: app, in: path, required: true, schema: {$ref: "#/components/schemas/App"}}
        - {name: path, in: path, required: true, description: Its slashes need no escaping., schema: {type: string, maxLength: 1024}}
      responses:
        "302":
          description: A redirect to the origin has a reason.
          headers:
            Location: {required: true, schema: {type: string}}
            Tapestry-Reason: {schema: &reason {type: string, enum: [absent, not-nearby, unreachable, unknown, busy]}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Foreign"}
        "404":
          description: The daemon has no store to offer, and the application has no origin.
          headers:
            Tapestry-Reason: {required: true, schema: *reason}
          content: *text
        "429": {$ref: "#/components/responses/RateLimit"}

  /tapestry/v1/stores:
    get:
      operationId: listStores
      tags: [http]
      summary: Describe the daemon's content stores. See guides/stores.md.
      security: [{token: []}]
      responses:
        "200":
          description: The stores, by name.
          content:
            application/json:
              schema:
                type: object
                required: [stores]
                properties:
                  stores: {type: array, items: {$ref: "#/components/schemas/Store"}}
        "401": &unauthorized {description: The token is missing or invalid., content: *text}
        "403": &forbidden {description: The daemon has no token., content: *text}
        "429": {$ref: "#/components/responses/RateLimit"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /tapestry/v1/stores/{name}:
    parameters: &name
      - {name: name, in: path, required: true, schema: {type: string, pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$"}}
    get:
      operationId: describeStore
      tags: [http]
      summary: Describe a store.
      security: [{token: []}]
      responses:
        "200": &store
          description: The store. After a PUT, with the result of its first check.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Store"}
        "401": *unauthorized
        "403": *forbidden
        "404": &noStore {description: The store is not registered., content: *text}
        "429": {$ref: "#/components/responses/RateLimit"}
        "503": {$ref: "#/components/responses/Unavailable"}
    put:
      operationId: registerStore
      tags: [http]
      summary: Register a store, or change its URL and its check. Its objects stay.
      security: [{token: []}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [url]
              additionalProperties: false
              properties:
                url: &url {type: string, maxLength: 1024, description: "An http or https URL without credentials. `{hash}` stands for the object."}
                check: &check {type: string, maxLength: 1024, description: "The URL of the health check, or `none`. By default, the check uses `url`."}
                app: {$ref: "#/components/schemas/App"}
      responses:
        "200": *store
        "400": {$ref: "#/components/responses/BadRequest"}
        "401": *unauthorized
        "403": *forbidden
        "408": {$ref: "#/components/responses/SlowBody"}
        "409": {description: "The store has another application, or other settings in the config file.", content: *text}
        "413": {$ref: "#/components/responses/LargeBody"}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {description: The daemon has 32 stores., content: *text}
    delete:
      operationId: deleteStore
      tags: [http]
      summary: Remove a store, and withdraw its objects.
      security: [{token: []}]
      responses: &change
        "200":
          description: The change is on disk, and lookups show it.
          content: &changed
            application/json:
              schema: {$ref: "#/components/schemas/Change"}
        "202": {description: The change is on disk. The daemon keeps trying to publish it., content: *changed}
        "400": {$ref: "#/components/responses/BadRequest"}
        "401": *unauthorized
        "403": *forbidden
        "404": *noStore
        "408": {$ref: "#/components/responses/SlowBody"}
        "409": {description: "The store to delete is in the config file, or a later replacement has begun.", content: *text}
        "413": {$ref: "#/components/responses/LargeBody"}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {description: The stores would have more objects than --max-published. Nothing has changed., content: *text}

  /tapestry/v1/stores/{name}/objects:
    parameters: *name
    get:
      operationId: listStoreObjects
      tags: [http]
      summary: List a page of a store's objects.
      security: [{token: []}]
      parameters:
        - {name: from, in: query, description: The `next` of the previous page., schema: {type: string}}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 20000, default: 1000}}
      responses:
        "200":
          description: GUIDs in ascending order. The last page has no `next`.
          content:
            application/json:
              schema:
                type: object
                required: [objects]
                properties:
                  objects: {type: array, items: {$ref: "#/components/schemas/ID"}}
                  next: {$ref: "#/components/schemas/ID"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "401": *unauthorized
        "403": *forbidden
        "404": *noStore
        "429": {$ref: "#/components/responses/RateLimit"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      operationId: addStoreObjects
      parameters: [*paths]
      tags: [http]
      summary: Add objects to a store.
      security: [{token: []}]
      requestBody: &storeObjects
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [objects]
              additionalProperties: false
              properties:
                objects: {type: array, maxItems: 20000, items: {$ref: "#/components/schemas/Identifier"}}
      responses: *change
    put:
      operationId: replaceStoreObjects
      parameters:
        - *paths
        - name: allow-empty
          in: query
          description: A list without objects withdraws all. Otherwise it gets status 400.
          schema: {type: boolean, default: false}
      tags: [http]
      summary: Replace all objects of a store.
      description: >-
        Nothing changes unless the whole list arrives and is valid. Additions and withdrawals that
        arrive meanwhile take precedence over it.
      security: [{token: []}]
      requestBody:
        description: One object at the start of each line. The body may have any size, and pause for up to 30 s.
        content: *text
      responses: *change

  /tapestry/v1/stores/{name}/objects/withdraw:
    parameters: *name
    post:
      operationId: withdrawStoreObjects
      parameters: [*paths]
      tags: [http]
      summary: Withdraw objects from a store.
      security: [{token: []}]
      requestBody: *storeObjects
      responses: *change

  /tapestry/v1/objects:
    post:
      operationId: publishObjects
      parameters: [*app, *paths]
      tags: [http]
      summary: Publish objects, with the daemon's node as their server.
      security: [{token: []}]
      requestBody: &objects
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [objects]
              additionalProperties: false
              properties:
                app: {$ref: "#/components/schemas/App"}
                objects: {type: array, minItems: 1, maxItems: 20000, items: {$ref: "#/components/schemas/Identifier"}}
      responses: &report
        "200":
          description: Some or all objects have succeeded.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Report"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "401": {description: The token is missing or invalid., content: *text}
        "403": {description: "The daemon has no token, or the application is `content`.", content: *text}
        "408": {$ref: "#/components/responses/SlowBody"}
        "413": {$ref: "#/components/responses/LargeBody"}
        "429": {$ref: "#/components/responses/RateLimit"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Timeout"}

  /tapestry/v1/objects/withdraw:
    post:
      operationId: withdrawObjects
      parameters: [*app, *paths]
      tags: [http]
      summary: Withdraw objects.
      security: [{token: []}]
      requestBody: *objects
      responses: *report

  /tapestry/v1/node:
    get:
      operationId: describeNode
      tags: [http]
      summary: Identify the node, for --seed http://HOST:PORT.
      responses:
        "200":
          description: The node.
          content:
            application/json:
              schema:
                type: object
                required: [id, peer, state]
                properties:
                  id: {$ref: "#/components/schemas/ID"}
                  peer:
                    type: object
                    required: [ID, Addrs]
                    properties:
                      ID: {$ref: "#/components/schemas/PeerID"}
                      Addrs: {$ref: "#/components/schemas/Addresses"}
                  state: {$ref: "#/components/schemas/State"}
        "403": {$ref: "#/components/responses/Foreign"}
        "429": {$ref: "#/components/responses/RateLimit"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /readyz:
    get:
      operationId: readiness
      tags: [http, health]
      summary: Report whether the node is ready. Probes are exempt from the request limits.
      responses:
        "200":
          description: Ready.
          content: &readiness
            application/json:
              schema: {$ref: "#/components/schemas/Readiness"}
        "403": {$ref: "#/components/responses/Foreign"}
        "503": {description: Not ready., content: *readiness}

  /healthz:
    get:
      operationId: health
      tags: [http, health]
      summary: Report that the process runs.
      responses: &alive
        "200": {description: The text `ok`., content: *text}
        "403": {$ref: "#/components/responses/Foreign"}

  /livez:
    get:
      operationId: liveness
      tags: [health]
      summary: The same as /healthz.
      responses: *alive

  /metrics:
    get:
      operationId: metrics
      tags: [health]
      summary: Read the metrics that operations/monitoring.md lists.
      responses:
        "200":
          description: A Prometheus exposition format, as chosen by Accept.
          content:
            text/plain: {}
            application/vnd.google.protobuf: {}
        "403": {$ref: "#/components/responses/Foreign"}
        "500": {description: A collector has failed., content: *text}

components:
  securitySchemes:
    token: {type: http, scheme: bearer, description: The content of --http-token-file.}

  responses:
    BadRequest:
      description: >-
        A parameter or the body is malformed or exceeds a limit, which the response names. JSON may
        have 32 levels and strings of 8 KiB, and must not consist of thousands of empty values.
      content: *text
    Foreign:
      description: The overlay is private, and the web page or the host name is neither local nor in --http-hosts.
      content: *text
    SlowBody: {description: The body did not arrive within 30 s., content: *text}
    LargeBody: {description: The body is larger than 4 MiB., content: *text}
    BadKey: {description: "The identifier is malformed, or it or a filter is too long.", content: *text}
    RateLimit:
      description: This client has exceeded --http-rate, without the token or with wrong ones.
      headers:
        Retry-After: {required: true, description: Seconds., schema: {type: integer}}
      content: *text
    Internal:
      description: >-
        An internal error, such as a full disk. The response reveals no local paths or addresses;
        `tapestry status` and the log have the details.
      content: *text
    Unavailable:
      description: >-
        There are too many concurrent requests, the node is not a member, the object's roots are
        unreachable, or there is no capacity for more objects. Below /tapestry/v1, also if the
        object's last server is unresponsive, which the response then names.
      headers:
        Retry-After: {description: Seconds. Absent if the delay is unknown., schema: {type: integer}}
      content: *text
    Timeout: {description: "No result within 25 s, or within 5 min for publishing and withdrawing.", content: *text}

  schemas:
    ID: {type: string, pattern: "^[0-9a-f]{40}$", description: A node ID or GUID.}
    PeerID: {type: string, maxLength: 350}
    Identifier: {type: string, maxLength: 8192, description: At most 350 characters in base58 or base36.}
    Addresses: {type: array, nullable: true, items: {type: string}, description: Multiaddrs.}
    State: {type: string, enum: [idle, joining, active, client, leaving, closed]}
    App:
      type: string
      default: providers
      description: An application, in up to 128 bytes. IPFS content is in `providers`, and the files of `tapestry publish` are in `content`.

    PeerRecord:
      type: object
      required: [Schema, ID, Addrs]
      properties:
        Schema: {type: string, enum: [peer]}
        ID: {$ref: "#/components/schemas/PeerID"}
        Addrs: {$ref: "#/components/schemas/Addresses"}
        Protocols: {type: array, items: {type: string}, description: The protocol that a delegated provider has named.}
        tapestry:
          type: object
          description: Only for providers.
          required: [rttMs, measured]
          properties:
            rttMs: &rtt {type: number, description: The round-trip time from the daemon.}
            measured: &measured {type: boolean, description: False if rttMs is an estimate.}
            zone: {type: string}
            expires: &expires {type: string, format: date-time, description: When the lease ends unless it is renewed.}

    SignedRecord:
      type: object
      required: [Schema, Signature, Payload]
      properties:
        Schema: {type: string, enum: [bitswap]}
        Protocol: {type: string}
        Signature: {type: string, description: The multibase signature of the SHA-256 of Payload as it is sent.}
        Payload:
          type: object
          description: At most 32 KiB. Addresses of more than 512 bytes are ignored.
          required: [Keys, Timestamp, AdvisoryTTL, ID]
          properties:
            Keys: {type: array, minItems: 1, maxItems: 1000, items: {$ref: "#/components/schemas/Identifier"}}
            Timestamp: {type: integer, format: int64, description: Unix time in milliseconds.}
            AdvisoryTTL: {type: integer, format: int64, description: Nanoseconds. At most 48 hours are granted.}
            ID: {$ref: "#/components/schemas/PeerID"}
            Addrs: {$ref: "#/components/schemas/Addresses"}

    Replicas:
      type: object
      required: [guid, replicas]
      properties:
        guid: {$ref: "#/components/schemas/ID"}
        incomplete: &omitted {type: string, description: "Why a lookup without a limit has omitted stores, or why the list of a watch may lack servers."}
        replicas: &replicas
          type: array
          items:
            type: object
            required: [id, peer, addrs, rttMs, measured]
            properties:
              id: {$ref: "#/components/schemas/ID"}
              peer: {$ref: "#/components/schemas/PeerID"}
              addrs: {$ref: "#/components/schemas/Addresses"}
              url: {type: string, description: "Only for a store: its URL, with the object in place of the placeholder."}
              rttMs: *rtt
              measured: *measured
              zone: {type: string}
              expires: *expires

    Result:
      type: object
      required: [object, result, guid, replicas]
      properties:
        object: {type: string, description: As in the request.}
        result: {type: string, enum: [found, absent, not-nearby, unknown]}
        reason: {type: string, description: Why the result is unknown.}
        guid: {$ref: "#/components/schemas/ID"}
        incomplete: *omitted
        replicas: *replicas

    Store:
      type: object
      required: [name, url, app, configured, healthy, objects]
      properties:
        name: {type: string}
        url: *url
        check: *check
        app: {$ref: "#/components/schemas/App"}
        configured: {type: boolean, description: The store is in the config file.}
        healthy: {type: boolean}
        trouble: {type: string, description: Why it is not healthy.}
        objects: {type: integer}

    Change:
      type: object
      required: [added, withdrawn, missing, objects]
      properties:
        added: {type: integer, description: The objects that the store did not have.}
        withdrawn: {type: integer}
        missing: {type: integer, description: "The objects that were to be withdrawn, but that the store did not have."}
        objects: {type: integer, description: The size of the set after the change.}
        skipped: {type: integer, description: "The paths of a list that are not UTF-8, have a control character, or are too long."}
        first_skipped: {type: string, description: "The line of the first such path, and what is wrong with it."}
        pending: {type: string, description: Why lookups do not show the whole change yet.}

    Report:
      type: object
      required: [done, failed, more, messages, bytes]
      properties:
        done: {type: integer, description: The objects that have succeeded.}
        failed:
          type: array
          maxItems: 1000
          items:
            type: object
            required: [object, reason]
            properties:
              object: {type: string}
              reason: {type: string}
        more: {type: integer, description: The failures that are not listed.}
        missing: {type: integer, description: "Those of `done` that were to be withdrawn, but were not published, or only by a store."}
        messages: {type: integer, format: int64, description: The cost in overlay messages.}
        bytes: {type: integer, format: int64, description: The size of these messages.}

    Readiness:
      type: object
      required: [ready, state, reasons]
      properties:
        ready: {type: boolean}
        state: {$ref: "#/components/schemas/State"}
        reasons: {type: array, items: {type: string}, description: Why the node is not ready. --http omits the causes.}
        conditions:
          type: array
          description: The current problems. Only on --health and --admin.
          items:
            type: object
            required: [kind, severity, since]
            properties:
              kind: {type: string, example: backend_down}
              severity: {type: string, enum: [warning, error, critical], description: Only critical makes the node unready.}
              since: {type: string, format: date-time}
