# What the OpenAPI document needs beyond the Go declarations. Run `go generate ./scripts/openapi` after a change.

# The beginning of the document.
document:
  openapi: 3.1.0
  info:
    title: Piccolo
    version: v1
    summary: The REST API of a Piccolo cluster
    description: |
      Every master serves the API on its TLS port (7443 by default). Every node serves it to root on the local socket.

      Times are in RFC 3339 format. Arrays are never null. Every error is a problem document (RFC 9457) with a `kind`
      and often a `hint`. A request body is limited to 1 MiB (a registration to 256 KiB), and unknown fields are
      rejected. `x-permission` names the permission that an operation requires.

      A master's response includes every write that any master acknowledged before the request. Without a quorum, reads
      fail like writes, with `unavailable` after two seconds. With `stale=1`, a master responds immediately from its own
      state. Such responses, and all responses of a sub, carry the header `Piccolo-As-Of`. The watch stream and the
      event list are never checked against a quorum.
    license: {name: Apache-2.0, identifier: Apache-2.0}
  servers: [{url: /}]
  security: [{token: []}, {certificate: []}, {cookie: []}]

components:
  securitySchemes:
    token: {type: http, scheme: bearer, description: "An admin token, a key or a session token"}
    cookie: {type: apiKey, in: cookie, name: __Host-piccolo, description: The console's session}
    certificate: {type: mutualTLS, description: A node's certificate}
  parameters:
    Stale: {name: stale, in: query, description: Respond immediately from this node's state, schema: &flag {enum: ["1", "0", "true", "false"]}}
  headers:
    AsOf: {description: "If the response is not live, the time of the last contact with a master", schema: {type: string, format: date-time}}
    Location: {description: The path of the new resource, schema: {type: string}}
  responses:
    Problem:
      description: The request failed
      headers:
        Retry-After: {description: Sent with status 429, schema: {type: integer}}
        WWW-Authenticate: {description: Sent with status 401, schema: {type: string}}
        Allow: {description: Sent with status 405, schema: {type: string}}
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}

# The path prefixes of each tag. Any other path is tagged with its first segment.
tags:
  alerts: ["/alerts/{id}/ack", /alerting, /silences]
  apps: [/addresses, /cluster-apps, /configs, /console/deploy, /instances, /network, /secrets, /volumes]
  cluster: [/alerts, /clusters, /events, /parent, /status, /topology, /watch]
  containers: [/logs, "/nodes/{id}/containers"]
  figures: [/health, "/nodes/{id}/instances", /prometheus, /usage]
  images: [/blobs]
  server: [/healthz, /metrics, /openapi.yaml, /readyz, /self, /version]
  tokens: [/admins, /expected-nodes]
  upgrades: [/upgrade]
  users: [/audit, /console, /keys, /sessions]

# Schemas that are not named after their Go type, and types other than structs that have a schema of their own.
names:
  node/feature/volume/volumebackup.Status: BackupStatus
  node/feature/volume/target.Config: BackupTargetConfig
  node/alerting.Channel: AlertChannel
  node/alerting.Config: AlertConfig
  node/alerting.Heartbeat: AlertHeartbeat
  node/alerting.Route: AlertRoute
  node/alerting.Rule: AlertRule
  node/alerting.TestResult: ChannelTest
  node/api.ImageStatus: Image
  node/api.ReachableNodes: Island
  node/api.SelfStatus: Self
  node/api.StoreStatus: Store
  node/auth.JoinRecord: Token
  node/workload.Health: Scores
  node/workload.InstanceStatus: Instance
  node/workload.KeptVolume: Volume
  node/workload.Signal: SignalSpec
  topology.ClusterTopology: Topology
  topology.ClusterType: ClusterType
  topology.NodeStatus: NodeStatus
  topology.Reason: Reason
  topology.Role: Role

# String types whose constants are all of their values.
enums:
  - node/api.Kind
  - node/api.StoreState
  - node/auth.Role
  - node/workload.AppState
  - node/workload.FileKind
  - node/workload.InstanceState
  - node/workload.Mode
  - node/workload.Severity
  - node/workload.Verdict
  - node/workload/placement.DrainAction
  - node/workload/placement.DrainState
  - node/workload/upgradeplan.StepState
  - node/workload/upgradeplan.UpgradeState
  - topology.Approval
  - topology.ClusterType
  - topology.NodeStatus
  - topology.Reason
  - topology.Role
  - topology.Seat

# Parts of an app that only `piccolo deploy` writes. They are described as plain objects.
opaque:
  - node/workload.Challenge
  - node/workload.ContainerSpec
  - node/workload.Dependency
  - node/workload.Network
  - node/workload.Placement
  - node/workload.Update
  - node/workload.Volume

# Merge patches (RFC 7396) by operationId. Parameters are keyed by name. Responses replace the generated ones.
operations:
  getBlob:
    parameters: &digest {digest: {schema: {pattern: "^sha256:[0-9a-f]{64}$"}}}
    responses:
      "200": {description: The blob, content: &binary {application/octet-stream: {schema: {type: string, format: binary}}}}
      "206": {description: The requested range, content: *binary}
  getBlobSources: {parameters: *digest}
  getBlobUpload: {parameters: *digest}
  writeBlob:
    parameters: {<<: *digest, offset: {required: true}, size: {required: true}}
    requestBody: {content: *binary}
  saveBackup:
    responses: {"200": {description: The backup, content: *binary}}
  getOpenAPI:
    responses: {"200": {description: OK, content: {application/yaml: {schema: {type: string}}}}}
  getMetrics: &text
    responses: {"200": {description: OK, content: {text/plain: {schema: {type: string}}}}}
  scrape: *text
  getHealth:
    responses:
      "200":
        description: OK
        headers: {Piccolo-Client-Address: {description: "The source of the request, as ADDRESS:PORT", schema: {type: string}}}
        content: {application/json: {schema: {$ref: "#/components/schemas/Health"}}}
  recover:
    responses:
      "202": {description: The recovery has started, content: {application/json: {schema: {$ref: "#/components/schemas/RecoveryOutlook"}}}}
  registerNode:
    requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Registration"}}}}
    responses:
      "200": {description: "Admitted, or waiting for approval", content: {application/json: {schema: {$ref: "#/components/schemas/Admission"}}}}
  readContainerLogs:
    parameters: {follow: &asFlag {schema: {<<: *flag, type: null}}, tail: {schema: {minimum: -1}}}
    responses: &lines
      "200":
        description: The log lines
        headers: &asOf {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}
        content: {application/x-ndjson: {schema: {$ref: "#/components/schemas/LogLine"}}}
  readAppLogs:
    parameters: {app: {required: true}, follow: *asFlag, tail: {schema: {minimum: -1}}}
    responses: *lines
  watch:
    parameters:
      kinds: {style: form, explode: false, schema: {items: {type: null, $ref: "#/components/schemas/Kind"}}}
      Last-Event-ID: {name: Last-Event-ID, in: header, description: Where to resume, schema: {type: string}}
    responses:
      "200":
        description: The stream. The schema describes the data of one event.
        headers: *asOf
        content: {text/event-stream: {schema: {$ref: "#/components/schemas/Change"}}}
  runInContainer:
    description: |
      Runs a command in a container, over HTTP/1.1 with `Connection: Upgrade` and `Upgrade: piccolo-exec`. After the 101
      response, both ends send frames: one byte for the kind, four for the length (big endian), and at most 32 KiB of
      content. The kinds are 1 stdin, 2 stdout, 3 stderr, 4 end of stdin, 5 resize (rows and columns, two bytes each),
      6 credit (four bytes) and 7 end (JSON with exit_code, fault and message), which is the server's last frame. Each
      end may send 128 KiB in frames of kinds 1 to 5, counting 64 extra bytes per frame, and then as much as the other
      end's credits allow.
    responses:
      "101": {description: The command is running}
      "426": &noUpgrade {$ref: "#/components/responses/Problem"}
  openTerminal:
    description: |
      Runs a command with a terminal, over a WebSocket. Binary messages are input and output. Text messages are JSON:
      the client sends `{rows, cols}`, and the server's last message is `{exit}`, or `{error}` with a Problem. A refused
      command is also reported in that message.
    responses: {"101": {description: The WebSocket}}
  openClusterSession:
    responses:
      "101":
        description: The session is open
        headers: {Piccolo-Masters: {description: "The parent's masters as host:port, separated by commas", schema: {type: string}}}
      "426": *noUpgrade
  deployUpload:
    parameters: {dry_run: *asFlag}
    requestBody:
      required: true
      content:
        multipart/form-data:
          schema:
            type: object
            additionalProperties: {type: string}
            description: Each field is named after the relative path of a file. The field `:env` holds variables that override .env.
  putTopology:
    requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/TopologyChange"}}}}
    parameters:
      Piccolo-Format:
        name: Piccolo-Format
        in: header
        schema: {type: integer}
        description: The client's format, 0 if absent. The update keeps the settings of each later format, unless `config` contains a setting of that format or a later one.
  scaleApp: {requestBody: {content: {application/json: {schema: {additionalProperties: {minimum: 0, maximum: 1000}}}}}}
  putAlertConfig: {parameters: {dry_run: *asFlag}}
  listContainers: {parameters: {stats: *asFlag}}
  listNodeContainers: {parameters: {stats: *asFlag}}
  listEvents: {parameters: {limit: {schema: {minimum: 0, maximum: 1000}}}}
  listAudit: {parameters: {limit: {schema: {minimum: 0}}}}
  getImage: {parameters: {here: {schema: {type: string}}}}

# Merge patches by schema name, and the schemas that have no Go type. `optional` lists the properties that are not
# required although they are always sent, and `like` starts from a copy of another schema.
schemas:
  Duration: {type: string, description: A duration such as 10s or 1m30s}
  Labels: {type: object, additionalProperties: {type: string}}
  LogLevel: {enum: [debug, info, warn, error]}
  Kind: {enum: [topology, node, container, app, instance, alert, event]}

  AdminTokenRequest: {optional: [user, ttl, description], properties: {description: {maxLength: 200}}}
  AlertChannel: {properties: {type: {enum: [email, webhook, ntfy, telegram, slack, mattermost, discord, matrix, gotify]}}}
  App: {optional: [revision]}
  AppStatus: {properties: {running_revision: {description: "The newest revision that became healthy, or 0."}}}
  AppSummary: &anyState {properties: {state: {enum: null, type: string}}}
  AuditEntry: {properties: {hash: {description: The SHA-256 of the entry's JSON without this field.}}}
  BlobSourcesRequest: {properties: {port: {minimum: 0, maximum: 65535}, not: {maxItems: 200}}}
  Change:
    properties:
      type: {enum: [put, delete, reset, synced, cut]}
      kind: {type: null, $ref: "#/components/schemas/Kind"}
  ClusterAppState: *anyState
  ClusterAppStatus: {properties: {selector: {type: [object, "null"]}}}
  ClusterFile: {properties: {kind: {enum: [secret, config]}}}
  ClusterPatch: {optional: [labels]}
  Config:
    properties:
      log_level: &level {type: null, $ref: "#/components/schemas/LogLevel"}
      masters: {enum: [0, 1, 3, 5]}
  Container: {properties: {labels: &labels {type: null, additionalProperties: null, $ref: "#/components/schemas/Labels"}}}
  ContainerStats: {properties: {memory_limit: {description: "The limit in bytes, or 0 for none."}}}
  ExecRequest:
    optional: [container]
    properties: {container: {description: Ignored. The path names the container.}, command: {minItems: 1}}
  Health: {properties: {status: {enum: [ok, ready]}}}
  Instance: {properties: {slot: {description: "The replica number, or the node ID for a global service."}}}
  KeyRequest: {properties: {description: {maxLength: 200}}}
  LogLine: {properties: {stream: {enum: [stdout, stderr, piccolo]}}}
  LogTarget: {properties: {to: {enum: [loki, syslog, file, none]}}}
  Node: {properties: {link: {enum: [lan, wifi, wan]}, labels: *labels, log_level: *level}}
  NodePatch:
    properties:
      log_level: {type: [string, "null"]}
      ports: {type: [string, "null"]}
      status: {$ref: null, enum: [Maintenance, Ready, Initializing]}
  Port: {properties: {protocol: {enum: [tcp, udp, sctp]}}}
  Problem:
    properties:
      type: {pattern: "^urn:piccolo:problem:"}
      title: {minLength: 1}
      status: {minimum: 400, maximum: 599}
      detail: {minLength: 1}
  PublishedPort: {optional: [host_port]}
  RecoveryKey: {properties: {recipient: {pattern: "^age1"}}}
  RecoveryKeyRequest: {optional: [replace], properties: {recipient: {pattern: "^age1"}}}
  RestartRequest: {optional: [services]}
  RollbackRequest: {optional: [revision], properties: {revision: {minimum: 0}}}
  Score: {properties: {score: {minimum: 0, maximum: 100}}}
  Self: {properties: {mode: {enum: [Online, Suspect, Offline, CatchingUp, Removed]}}}
  Service:
    optional: [replicas, update, rollback, move_after]
    properties: {spec: {required: [image], properties: {image: {type: string}}}}
  Status: {properties: {nodes: {propertyNames: {$ref: "#/components/schemas/NodeStatus"}}}}
  Token: &token {properties: {hash: null, role: &tokenRole {$ref: null, enum: [master, sub, cluster]}}}
  TokenCreated: *token
  TokenRequest: {optional: [role, ttl, description], properties: {role: *tokenRole, description: {maxLength: 200}}}
  TopologyChange: {like: Topology, optional: [id, master_nodes, sub_nodes]}
  Upgrade: {optional: [epoch]}
  UpgradeGate: {optional: [watch, timeout]}
  Volume: {properties: {app: {description: Omitted if the app has been removed.}}}
  Web: {properties: {certificate: null, challenge: null, secret: null, trusted: null}}

  Registration:
    type: object
    description: piccolo.v1.NodeRegistrationRequest
    additionalProperties: false
    required: [node_id, hostname, ip_address, role, credentials]
    properties:
      node_id: {type: string, description: The ID of the key in the certificate request.}
      hostname: &string {type: string}
      ip_address: *string
      role: {$ref: "#/components/schemas/Role"}
      resources: {type: object, additionalProperties: false, properties: {cpu: &integer {type: integer}, memory: *integer, disk: *integer}}
      credentials:
        type: object
        additionalProperties: false
        properties:
          token: {type: string, description: The join token. It is empty for a returning node.}
          csr: {type: string, contentEncoding: base64, description: The certificate request in DER.}
          proof: {type: string, contentEncoding: base64, description: The key's signature over this TLS connection. It is required for a known key.}
      name: *string
      platform:
        type: object
        additionalProperties: false
        properties: {os: *string, arch: *string, variant: *string, kernel: *string, model: *string}
      labels: {$ref: "#/components/schemas/Labels"}
      version: *string
      machine_id: *string
      gossip_port: *integer
      api_port: *integer
      time: {type: string, format: date-time}
      readiness: {type: array, items: {type: object}}
      epoch: {type: object, description: The latest epoch that the node has seen.}
      format: {type: integer, description: The format of the node's binary.}
      serial: {type: string, description: "`serial` and `macs` identify an expected board."}
      macs: {type: array, items: *string}
  Admission:
    type: object
    description: piccolo.v1.NodeRegistrationResponse
    additionalProperties: false
    required: [node_id, status, name]
    properties:
      node_id: *string
      status: {$ref: "#/components/schemas/NodeStatus"}
      message: *string
      name: *string
      certificate: {type: string, contentEncoding: base64, description: PEM. It is empty while the node is pending.}
      ca: {type: string, contentEncoding: base64, description: PEM.}
      keyring: {type: object}
      view: {type: object}
      plan: {type: object}
      retry_after: {type: string, description: Set while the node is pending.}
      master_time: {type: string, format: date-time}
