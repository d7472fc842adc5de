openapi: 3.1.0
info:
  title: Piccolo
  version: v1
  summary: The REST API of a Piccolo cluster
  description: |
    Served by every master on its TLS port (default 7443), and by every node
    to root on the local socket `piccolo.sock`.

    Times are RFC 3339. Arrays are never null. Every error is a problem
    document (RFC 9457) whose `kind` is from a closed list and whose `hint`
    says what to try. A body is at most 1 MiB (a registration 256 KiB);
    unknown fields are refused by name.

    What a master answers is the newest there is: it holds whatever any
    master had acknowledged before the request came. Without a majority of the
    masters reads fail as writes do, with `unavailable` after two seconds,
    unless the query says `stale=1`: such an answer is what this master knows,
    and comes at once. It carries the header `Piccolo-As-Of`, as those of a sub
    do: until then it was surely the newest. The watch stream and the list of
    events are what this node has heard, as it hears it.
  license:
    name: Apache-2.0
    identifier: Apache-2.0
servers:
  - url: /
security:
  - token: []
  - certificate: []
  - cookie: []
tags:
  - {name: cluster}
  - {name: nodes}
  - {name: containers}
  - {name: apps}
  - {name: tokens}
  - {name: users}
  - {name: alerts}
  - {name: figures}
  - {name: images}
  - {name: backups}
  - {name: upgrades}
  - {name: server}
paths:
  /api/v1/status:
    get:
      tags: [cluster]
      operationId: getStatus
      summary: How the cluster and the answering node stand
      parameters: [{$ref: "#/components/parameters/Stale"}]
      responses:
        "200": {description: The status, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {$ref: "#/components/schemas/Status"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/version:
    get:
      tags: [server]
      operationId: getVersion
      summary: The version that answers
      responses:
        "200": {description: The version, content: {application/json: {schema: {$ref: "#/components/schemas/Version"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/nodes:
    get:
      tags: [nodes]
      operationId: listNodes
      summary: All nodes by name
      parameters: [{$ref: "#/components/parameters/Stale"}]
      responses:
        "200": {description: The nodes, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Node"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/nodes/register:
    post:
      tags: [nodes]
      operationId: registerNode
      summary: Ask to join, or to come back
      description: |
        The gRPC call RegisterNode in protobuf's JSON with the names of the
        proto file: bytes are base64, 64-bit numbers are strings. The request
        carries its own credential.
      security: [{}]
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/Registration"}}}
      responses:
        "200": {description: "Admitted, or waiting for approval", content: {application/json: {schema: {$ref: "#/components/schemas/Admission"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/nodes/{id}:
    parameters:
      - {$ref: "#/components/parameters/Node"}
    get:
      tags: [nodes]
      operationId: getNode
      summary: One node
      parameters: [{$ref: "#/components/parameters/Stale"}]
      responses:
        "200": {description: The node, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {$ref: "#/components/schemas/Node"}}}}
        default: {$ref: "#/components/responses/Problem"}
    patch:
      tags: [nodes]
      operationId: patchNode
      summary: Change labels, log level or state
      description: A JSON merge patch (RFC 7396). Either all of it is carried out or, when a part is not valid, none.
      requestBody:
        required: true
        content:
          application/merge-patch+json: {schema: {$ref: "#/components/schemas/NodePatch"}}
          application/json: {schema: {$ref: "#/components/schemas/NodePatch"}}
      responses:
        "200": {description: The node as it is now, content: {application/json: {schema: {$ref: "#/components/schemas/Node"}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [nodes]
      operationId: removeNode
      summary: Take a node out of the cluster, or reject a pending one
      responses:
        "200": {description: The node as it goes, content: {application/json: {schema: {$ref: "#/components/schemas/Node"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/nodes/{id}/plan:
    parameters:
      - {$ref: "#/components/parameters/Node"}
    get:
      tags: [nodes]
      operationId: getNodePlan
      summary: What the masters' plan would change on one node
      responses:
        "200": {description: How the two plans differ, content: {application/json: {schema: {$ref: "#/components/schemas/NodePlan"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/nodes/{id}/drain:
    parameters:
      - {$ref: "#/components/parameters/Node"}
    get:
      tags: [nodes]
      operationId: getNodeDrain
      summary: What happens to a node's instances if it is put into Maintenance, or what is left to do if it already is
      responses:
        "200": {description: One step for each instance, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/DrainStep"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/nodes/{id}/containers:
    parameters:
      - {$ref: "#/components/parameters/Node"}
      - {$ref: "#/components/parameters/Stats"}
      - {$ref: "#/components/parameters/Stale"}
    get:
      tags: [containers]
      operationId: listNodeContainers
      summary: What Podman runs on one node
      responses:
        "200": {description: The containers, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Container"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/containers:
    parameters:
      - {$ref: "#/components/parameters/Stats"}
      - {$ref: "#/components/parameters/Stale"}
    get:
      tags: [containers]
      operationId: listContainers
      summary: What Podman runs everywhere
      responses:
        "200": {description: The containers, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Container"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/nodes/{id}/containers/{container}/logs:
    parameters:
      - {$ref: "#/components/parameters/Node"}
      - {$ref: "#/components/parameters/Container"}
      - {$ref: "#/components/parameters/Follow"}
      - {$ref: "#/components/parameters/Tail"}
      - {$ref: "#/components/parameters/Since"}
      - {$ref: "#/components/parameters/Until"}
    get:
      tags: [containers]
      operationId: readContainerLogs
      summary: What one container writes
      description: |
        One JSON object a line, as they come; an empty line is a sign of life. A
        reader that takes nothing keeps the lines waiting where they are. What
        goes wrong after the first line is told in a line whose `stream` is
        `piccolo`, and the answer breaks off.
      responses:
        "200": {description: The lines, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/x-ndjson: {schema: {$ref: "#/components/schemas/LogLine"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/nodes/{id}/containers/{container}/exec:
    parameters:
      - {$ref: "#/components/parameters/Node"}
      - {$ref: "#/components/parameters/Container"}
    post:
      tags: [containers]
      operationId: runInContainer
      summary: Run a command in a container
      description: |
        Over HTTP/1.1 with `Connection: Upgrade` and `Upgrade: piccolo-exec`. After
        the answer 101 both ends send frames: a byte for the kind, four for the
        length (big endian), and the content, at most 32 KiB. Kinds: 1 stdin, 2
        stdout, 3 stderr, 4 stdin ends, 5 resize (rows and columns, two bytes
        each), 6 credit (four bytes), 7 end (JSON: exit_code, fault, message), the
        server's last one. Each end may send 128 KiB of frames of kinds 1 to 5,
        each counted with 64 bytes beside its content, and then as much as the
        other end's credits give.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/ExecRequest"}}}
      responses:
        "101": {description: The command runs}
        "426": {description: The request asks for no upgrade, content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/logs:
    parameters:
      - {name: app, in: query, required: true, description: The app's name, schema: {type: string}}
      - {name: service, in: query, description: One service of it, schema: {type: string}}
      - {$ref: "#/components/parameters/Follow"}
      - {$ref: "#/components/parameters/Tail"}
      - {$ref: "#/components/parameters/Since"}
      - {$ref: "#/components/parameters/Until"}
    get:
      tags: [containers]
      operationId: readAppLogs
      summary: What the containers of an app write, in the order of their times
      description: |
        As for one container. A node that cannot be read is told in a line whose
        `stream` is `piccolo`, and keeps the others' lines waiting for at most
        ten seconds; while following, lines wait 200 ms for earlier ones.
      responses:
        "200": {description: The lines, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/x-ndjson: {schema: {$ref: "#/components/schemas/LogLine"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/topology:
    get:
      tags: [cluster]
      operationId: getTopology
      summary: The cluster as a whole
      parameters: [{$ref: "#/components/parameters/Stale"}]
      responses:
        "200": {description: The topology, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {$ref: "#/components/schemas/Topology"}}}}
        default: {$ref: "#/components/responses/Problem"}
    put:
      tags: [cluster]
      operationId: putTopology
      summary: Replace the cluster's name and configuration
      description: What follows from the nodes may be left out, or sent back as it was read. With `revision` the change is refused when somebody else was faster.
      parameters:
        - {name: Piccolo-Format, in: header, schema: {type: integer}, description: "The client's format. Without it, a `config` that has none of `acme_directory`, `logs` and `trusted_origins` keeps all three."}
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/TopologyChange"}}}
      responses:
        "200": {description: The topology as it is now, content: {application/json: {schema: {$ref: "#/components/schemas/Topology"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/alerts:
    get:
      tags: [cluster]
      operationId: listAlerts
      summary: "The alerts that stand: errors first, then warnings, the newest first of each"
      parameters: [{$ref: "#/components/parameters/Stale"}]
      responses:
        "200": {description: The alerts, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Alert"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/alerts/{id}:
    parameters:
      - {name: id, in: path, required: true, description: The alert's id, schema: {type: string}}
    delete:
      tags: [cluster]
      operationId: acknowledgeAlert
      summary: Acknowledge an alert that tells of something that is over
      description: "An alert whose cause still stands ends by itself, with its cause: it is a conflict."
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/events:
    get:
      tags: [cluster]
      operationId: listEvents
      summary: What happened in the cluster, by the time at which it happened
      description: |
        Oldest first: what the history has, of all nodes and of the masters, and
        what was told since. A node that is no master answers with what it
        remembers of itself.
      parameters:
        - {name: limit, in: query, description: "How many of the newest at most; 0 for 1000", schema: {type: integer, minimum: 0, maximum: 1000}}
        - {name: since, in: query, description: Nothing that happened before, schema: {type: string, format: date-time}}
        - {name: node, in: query, description: "Only of this node, by its name or id", schema: {type: string}}
      responses:
        "200": {description: The events, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Event"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/watch:
    get:
      tags: [cluster]
      operationId: watch
      summary: Hear about every change
      description: |
        Server-sent events. The name of an event is the kind of the thing, or
        `stream` for what is about the stream itself; the data is a Change.

        First comes `reset` and a snapshot, or, with a last event id that is
        still remembered, what was missed; then `synced`; then every change as
        it happens. Give back the newest id to go on after it. The events of a
        snapshot have no id. A comment comes every 15 s. A reader that does not
        keep up hears `cut` with the reason, and the stream ends.
      parameters:
        - {name: kinds, in: query, description: "Kinds, separated by commas; all for none", style: form, explode: false, schema: {type: array, items: {$ref: "#/components/schemas/Kind"}}}
        - {name: last_event_id, in: query, description: Where to go on; the header Last-Event-ID wins, schema: {type: string}}
        - {name: Last-Event-ID, in: header, description: Where to go on, schema: {type: string}}
      responses:
        "200": {description: The stream. The schema is that of one event's data, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {text/event-stream: {schema: {$ref: "#/components/schemas/Change"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/tokens:
    get:
      tags: [tokens]
      operationId: listTokens
      summary: The join tokens, without their secrets
      responses:
        "200": {description: The tokens, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Token"}}}}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      tags: [tokens]
      operationId: createToken
      summary: Make a join token
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/TokenRequest"}}}
      responses:
        "201": {description: The token. Its secret is in this answer and nowhere else., headers: {Location: {description: The token's path, schema: {type: string}}}, content: {application/json: {schema: {$ref: "#/components/schemas/TokenCreated"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/tokens/{id}:
    parameters:
      - {name: id, in: path, required: true, description: The token's id, schema: {type: string}}
    delete:
      tags: [tokens]
      operationId: deleteToken
      summary: Make a join token worthless
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/expected-nodes:
    get:
      tags: [tokens]
      operationId: listExpectedNodes
      summary: The expected boards, also those that have joined
      responses:
        "200": {description: The boards, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/ExpectedNode"}}}}}
        default: {$ref: "#/components/responses/Problem"}
    put:
      tags: [tokens]
      operationId: expectNode
      summary: Expect a board, in place of the one of that name
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/ExpectRequest"}}}
      responses:
        "200": {description: The board, content: {application/json: {schema: {$ref: "#/components/schemas/ExpectedNode"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/expected-nodes/{name}:
    parameters:
      - {name: name, in: path, required: true, description: The name that the board is expected with, schema: {type: string}}
    delete:
      tags: [tokens]
      operationId: deleteExpectedNode
      summary: Stop expecting a board
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/clusters:
    get:
      tags: [cluster]
      operationId: listClusters
      summary: The parent of this cluster, and its children
      description: "`/clusters/{cluster}/api/v1/…` is the API of a child: the parent passes requests on to it, with the rights that the caller has here."
      responses:
        "200": {description: The clusters, content: {application/json: {schema: {$ref: "#/components/schemas/RelatedClusters"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/clusters/register:
    post:
      tags: [cluster]
      operationId: registerCluster
      summary: Ask to join, as a whole cluster
      description: The request carries its own credential, a token for a cluster.
      security: [{}]
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/ClusterRegistration"}}}
      responses:
        "200": {description: It is a child of this cluster, content: {application/json: {schema: {$ref: "#/components/schemas/ClusterAdmission"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/clusters/{cluster}:
    parameters:
      - {name: cluster, in: path, required: true, description: The child's name or id, schema: {type: string}}
    get:
      tags: [cluster]
      operationId: getCluster
      summary: One child, as it is or was heard last
      responses:
        "200": {description: The cluster, content: {application/json: {schema: {$ref: "#/components/schemas/ChildCluster"}}}}
        default: {$ref: "#/components/responses/Problem"}
    patch:
      tags: [cluster]
      operationId: patchCluster
      summary: Change the labels of a child
      description: A JSON merge patch (RFC 7396); a label that is null is removed.
      requestBody:
        required: true
        content:
          application/merge-patch+json: {schema: {$ref: "#/components/schemas/ClusterPatch"}}
          application/json: {schema: {$ref: "#/components/schemas/ClusterPatch"}}
      responses:
        "200": {description: The cluster, content: {application/json: {schema: {$ref: "#/components/schemas/ChildCluster"}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [cluster]
      operationId: removeCluster
      summary: Make a child one no more
      description: What runs there goes on.
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/clusters/{cluster}/session:
    parameters:
      - {name: cluster, in: path, required: true, description: The child's id, schema: {type: string}}
    get:
      tags: [cluster]
      operationId: openClusterSession
      summary: The connection over which a parent asks its child
      description: |
        Over HTTP/1.1 with `Connection: Upgrade` and `Upgrade: piccolo-cluster`, and the credential that the child
        has registered as a bearer token. After the answer 101 the parent is the client of HTTP/2, and the child the
        server.
      security: [{}]
      responses:
        "101": {description: The connection is the parent's, headers: {Piccolo-Masters: {description: "The parent's masters, as host:port with commas between", schema: {type: string}}}}
        "426": {description: The request asks for no upgrade, content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [cluster]
      operationId: endClusterSession
      summary: Be no child any more
      description: The child asks, with the credential that it has registered.
      security: [{}]
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/cluster-apps:
    get:
      tags: [apps]
      operationId: listClusterApps
      summary: The apps that children of this cluster are to run, and how far they are
      responses:
        "200": {description: The apps, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/ClusterAppStatus"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/cluster-apps/{app}:
    parameters:
      - {name: app, in: path, required: true, description: The app's name, schema: {type: string}}
    put:
      tags: [apps]
      operationId: putClusterApp
      summary: Have children of this cluster run an app, those that match
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/ClusterApp"}}}
      responses:
        "200": {description: How far they are, content: {application/json: {schema: {$ref: "#/components/schemas/ClusterAppStatus"}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [apps]
      operationId: removeClusterApp
      summary: Have no child run an app any more
      responses:
        "204": {description: "Done, but for children that are away: they remove it when they are back"}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/parent:
    put:
      tags: [cluster]
      operationId: joinParent
      summary: Make this cluster a child of another one
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/ParentRequest"}}}
      responses:
        "200": {description: The parent, content: {application/json: {schema: {$ref: "#/components/schemas/ParentCluster"}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [cluster]
      operationId: leaveParent
      summary: Leave the parent
      description: What runs here goes on.
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/admins:
    get:
      tags: [tokens]
      operationId: listAdminTokens
      summary: The administrators' tokens, without their secrets
      responses:
        "200": {description: The tokens, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/AdminToken"}}}}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      tags: [tokens]
      operationId: createAdminToken
      summary: Make an administrator's token
      description: Only root on a master may, over the local socket.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/AdminTokenRequest"}}}
      responses:
        "201": {description: The token. Its secret is in this answer and nowhere else., headers: {Location: {description: The token's path, schema: {type: string}}}, content: {application/json: {schema: {$ref: "#/components/schemas/AdminTokenCreated"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/admins/{id}:
    parameters:
      - {name: id, in: path, required: true, description: The token's id, schema: {type: string}}
    delete:
      tags: [tokens]
      operationId: deleteAdminToken
      summary: Make an administrator's token worthless
      description: Only root on a master may, over the local socket.
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/users:
    get:
      tags: [users]
      operationId: listUsers
      summary: The users by name
      responses:
        "200": {description: The users, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/User"}}}}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      tags: [users]
      operationId: addUser
      summary: Make a user
      description: "Only root on a master makes an admin."
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/UserRequest"}}}
      responses:
        "201": {description: The user, content: {application/json: {schema: {$ref: "#/components/schemas/User"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/users/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    patch:
      tags: [users]
      operationId: patchUser
      summary: Replace a user's rights or password
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/UserPatch"}}}
      responses:
        "200": {description: The user, content: {application/json: {schema: {$ref: "#/components/schemas/User"}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [users]
      operationId: removeUser
      summary: Remove a user with his keys
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/keys:
    get:
      tags: [users]
      operationId: listKeys
      summary: The keys without their secrets
      responses:
        "200": {description: The keys, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Key"}}}}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      tags: [users]
      operationId: createKey
      summary: Make a key
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/KeyRequest"}}}
      responses:
        "201": {description: The key. Its token is in this answer and nowhere else., content: {application/json: {schema: {$ref: "#/components/schemas/Key"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/keys/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    delete:
      tags: [users]
      operationId: removeKey
      summary: Make a key worthless
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/sessions:
    post:
      tags: [users]
      operationId: signIn
      summary: Get a bearer token for a password
      description: "After three wrong passwords for a name, or from an address, each further attempt waits longer (429)."
      security: []
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/SignInRequest"}}}
      responses:
        "200": {description: The session, content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/console/session:
    post:
      tags: [users]
      operationId: openConsoleSession
      summary: Get the console's cookie
      description: "The cookie opens all of the API for 12 hours, at every master. Wrong passwords wait as at /api/v1/sessions."
      security: []
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/ConsoleSignIn"}}}
      responses:
        "200": {description: The session, content: {application/json: {schema: {$ref: "#/components/schemas/ConsoleSession"}}}}
        default: {$ref: "#/components/responses/Problem"}
    get:
      tags: [users]
      operationId: getConsoleSession
      summary: Who asks, and what he may do
      responses:
        "200": {description: The session, content: {application/json: {schema: {$ref: "#/components/schemas/ConsoleSession"}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [users]
      operationId: closeConsoleSession
      summary: Take the cookie out of the browser
      security: []
      responses:
        "204": {description: It is removed}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/console/deploy:
    post:
      tags: [apps]
      operationId: deployUpload
      summary: Deploy a Compose file with its folder
      description: |
        At most 4 MiB in 500 files. Only these files are read, and no variable of the master. Images are not built. A
        relative path that a service writes to is below /srv/piccolo/APP on the boards.
      parameters:
        - {name: dry_run, in: query, description: "Only tell what would change: 1 or true", schema: {enum: ["1", "0", "true", "false"]}}
        - {name: name, in: query, description: "The app's name; needed where neither the file nor its folder within the upload gives one", schema: {type: string}}
        - {name: file, in: query, description: "The Compose files within the upload; compose.yaml and its kin where absent", schema: {type: array, items: {type: string}}}
      requestBody:
        required: true
        content:
          multipart/form-data:
            schema: {type: object, additionalProperties: {type: string}, description: "Each field's name is a file's relative path. The field `:env` has variables that count after those of .env"}
      responses:
        "200": {description: What has come of it, content: {application/json: {schema: {$ref: "#/components/schemas/UploadDeployment"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/nodes/{id}/containers/{container}/terminal:
    parameters: [{$ref: "#/components/parameters/Node"}, {$ref: "#/components/parameters/Container"}]
    get:
      tags: [containers]
      operationId: openTerminal
      summary: Run a command with a terminal, over a WebSocket
      description: |
        Rights and audit are those of exec. Binary messages are input and output. Text messages are JSON: `{rows, cols}`
        from the client; and the server's last one, `{exit}` or `{error}` with a Problem, also where the command is refused.
      parameters:
        - {name: command, in: query, description: "The program, and again for each argument; sh where absent", schema: {type: array, items: {type: string}}}
        - {name: rows, in: query, schema: {type: integer, minimum: 0, maximum: 65535}}
        - {name: cols, in: query, schema: {type: integer, minimum: 0, maximum: 65535}}
      responses:
        "101": {description: The WebSocket}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/audit:
    get:
      tags: [users]
      operationId: listAudit
      summary: Who did what
      parameters:
        - {name: user, in: query, description: "Only those of a user, a key, or root", schema: {type: string}}
        - {name: app, in: query, description: "Only those of an app", schema: {type: string}}
        - {name: since, in: query, description: "Only from this time on", schema: {type: string, format: date-time}}
        - {name: limit, in: query, description: "Only the newest; 0 for all", schema: {type: integer, minimum: 0}}
      responses:
        "200": {description: The entries from the oldest on, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/AuditEntry"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/audit/verify:
    get:
      tags: [users]
      operationId: verifyAudit
      summary: Whether an entry is missing or was changed
      responses:
        "200": {description: The verdict, content: {application/json: {schema: {$ref: "#/components/schemas/AuditVerdict"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/alerts/{id}/ack:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    post:
      tags: [alerts]
      operationId: acknowledge
      summary: Acknowledge an alert
      description: "One of something that is over goes away. One that stands is not repeated or escalated any more."
      responses:
        "200": {description: What has become of it, content: {application/json: {schema: {$ref: "#/components/schemas/Acknowledgement"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/alerting:
    get:
      tags: [alerts]
      operationId: getAlertConfig
      summary: The channels, rules and routes
      responses:
        "200": {description: The configuration, content: {application/json: {schema: {$ref: "#/components/schemas/AlertConfig"}}}}
        default: {$ref: "#/components/responses/Problem"}
    put:
      tags: [alerts]
      operationId: putAlertConfig
      summary: Replace the channels, rules and routes
      description: "The detail of a mistake begins with its place, such as rules[0].when."
      parameters:
        - {name: dry_run, in: query, description: "Only check it", schema: {enum: ["1", "0", "true", "false"]}}
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/AlertConfig"}}}
      responses:
        "200": {description: The configuration, content: {application/json: {schema: {$ref: "#/components/schemas/AlertConfig"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/alerting/channels/{name}/test:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      tags: [alerts]
      operationId: testChannel
      summary: Have the leader send a message to a channel
      responses:
        "200": {description: The other side's answer, content: {application/json: {schema: {$ref: "#/components/schemas/ChannelTest"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/silences:
    get:
      tags: [alerts]
      operationId: listSilences
      summary: The silences and acknowledgements
      parameters:
        - {$ref: "#/components/parameters/Stale"}
      responses:
        "200": {description: Those that have not ended, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Silence"}}}}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      tags: [alerts]
      operationId: addSilence
      summary: Send no messages of some alerts for a time
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/SilenceRequest"}}}
      responses:
        "201": {description: The silence, content: {application/json: {schema: {$ref: "#/components/schemas/Silence"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/silences/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    delete:
      tags: [alerts]
      operationId: removeSilence
      summary: End a silence
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/upgrade:
    get:
      tags: [upgrades]
      operationId: getUpgrade
      summary: The newest upgrade
      responses:
        "200": {description: The upgrade, content: {application/json: {schema: {$ref: "#/components/schemas/Upgrade"}}}}
        default: {$ref: "#/components/responses/Problem"}
    put:
      tags: [upgrades]
      operationId: startUpgrade
      summary: Start an upgrade to a signed release
      description: "The tarballs that a dry run names must have been sent to this master as blobs."
      parameters:
        - {name: dry_run, in: query, description: "Only tell the steps", schema: {type: boolean}}
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/UpgradeRequest"}}}
      responses:
        "200": {description: The upgrade, content: {application/json: {schema: {$ref: "#/components/schemas/Upgrade"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/upgrade/pause:
    post:
      tags: [upgrades]
      operationId: pauseUpgrade
      summary: Let no further board begin
      responses:
        "200": {description: The upgrade, content: {application/json: {schema: {$ref: "#/components/schemas/Upgrade"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/upgrade/resume:
    post:
      tags: [upgrades]
      operationId: resumeUpgrade
      summary: Go on with an upgrade that is paused or has stopped
      responses:
        "200": {description: The upgrade, content: {application/json: {schema: {$ref: "#/components/schemas/Upgrade"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/upgrade/back:
    post:
      tags: [upgrades]
      operationId: undoUpgrade
      summary: Return the boards to the programs that they had
      parameters:
        - {name: dry_run, in: query, description: "Only tell the steps", schema: {type: boolean}}
      responses:
        "200": {description: The way back, content: {application/json: {schema: {$ref: "#/components/schemas/Upgrade"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/upgrade/keys:
    get:
      tags: [upgrades]
      operationId: listReleaseKeys
      summary: The keys whose releases are installed
      responses:
        "200": {description: The keys, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/ReleaseKey"}}}}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      tags: [upgrades]
      operationId: trustKey
      summary: Trust another key (root on a master)
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/TrustRequest"}}}
      responses:
        "201": {description: The key, content: {application/json: {schema: {$ref: "#/components/schemas/ReleaseKey"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/upgrade/keys/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    delete:
      tags: [upgrades]
      operationId: distrustKey
      summary: No longer trust a key (root on a master)
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/health:
    get:
      tags: [figures]
      operationId: getScores
      summary: The scores of the cluster and of its nodes and apps
      parameters:
        - {$ref: "#/components/parameters/Stale"}
      responses:
        "200": {description: The scores, content: {application/json: {schema: {$ref: "#/components/schemas/Scores"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/usage:
    get:
      tags: [figures]
      operationId: getUsage
      summary: The figures of all nodes over time
      parameters:
        - {name: last, in: query, description: "How far back, such as 24h; 1h where it is absent, 744h at most", schema: {type: string}}
      responses:
        "200": {description: What this master has heard since it started, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/UsageHistory"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/prometheus/targets:
    get:
      tags: [figures]
      operationId: listScrapeTargets
      summary: The instances with metrics of their own, for Prometheus' HTTP discovery
      responses:
        "200": {description: The targets, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/ScrapeTarget"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/nodes/{id}/instances/{instance}/metrics:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
      - {name: instance, in: path, required: true, schema: {type: string}}
    get:
      tags: [figures]
      operationId: scrape
      summary: The own metrics of an instance
      responses:
        "200": {description: What the container answers, content: {text/plain: {schema: {type: string}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/apps:
    get:
      tags: [apps]
      operationId: listApps
      summary: All apps by name
      parameters: [{$ref: "#/components/parameters/Stale"}]
      responses:
        "200": {description: The apps, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/AppStatus"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/apps/{app}:
    parameters:
      - {name: app, in: path, required: true, description: The app's name, schema: {type: string}}
    get:
      tags: [apps]
      operationId: getApp
      summary: One app with its wanted revision and its instances
      parameters: [{$ref: "#/components/parameters/Stale"}]
      responses:
        "200": {description: The app, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {allOf: [{$ref: "#/components/schemas/AppStatus"}, {type: object, required: [spec, instances], properties: {spec: {$ref: "#/components/schemas/App"}, instances: {type: array, items: {$ref: "#/components/schemas/Instance"}}, endpoints: {type: array, items: {$ref: "#/components/schemas/Endpoint"}}}}]}}}}
        default: {$ref: "#/components/responses/Problem"}
    put:
      tags: [apps]
      operationId: deployApp
      summary: Make this the wanted revision of the app
      description: "An app that asks for nothing else than what is wanted already makes no new revision."
      parameters:
        - {name: dry_run, in: query, description: "Only tell what would start, stop and move", schema: {type: boolean}}
        - {name: changes, in: query, description: "With dry_run: secrets and configs that get another content first, such as `config shop_nginx`", schema: {type: array, items: {type: string}}}
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/App"}}}
      responses:
        "200": {description: "What is wanted now, or what would change", content: {application/json: {schema: {$ref: "#/components/schemas/Deployment"}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [apps]
      operationId: removeApp
      summary: Stop an app and forget it; its volumes stay
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/apps/{app}/revisions:
    parameters:
      - {name: app, in: path, required: true, description: The app's name, schema: {type: string}}
    get:
      tags: [apps]
      operationId: listRevisions
      summary: The kept revisions of an app, the newest first
      parameters: [{$ref: "#/components/parameters/Stale"}]
      responses:
        "200": {description: The revisions, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/App"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/apps/{app}/rollback:
    parameters:
      - {name: app, in: path, required: true, description: The app's name, schema: {type: string}}
    post:
      tags: [apps]
      operationId: rollBackApp
      summary: Make an older revision the wanted one, as a new revision; an app that is stopped stays so
      requestBody:
        required: true
        content: {application/json: {schema: {type: object, additionalProperties: false, properties: {revision: {type: integer, minimum: 0, description: 0 is the one before}}}}}
      responses:
        "200": {description: What is wanted now, content: {application/json: {schema: {$ref: "#/components/schemas/Deployment"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/apps/{app}/scale:
    parameters:
      - {name: app, in: path, required: true, description: The app's name, schema: {type: string}}
    post:
      tags: [apps]
      operationId: scaleApp
      summary: Change how many instances services have, as a new revision; an app that is stopped stays so
      requestBody:
        required: true
        content: {application/json: {schema: {type: object, additionalProperties: {type: integer, minimum: 0, maximum: 1000}}}}
      responses:
        "200": {description: What is wanted now, content: {application/json: {schema: {$ref: "#/components/schemas/Deployment"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/apps/{app}/restart:
    parameters:
      - {name: app, in: path, required: true, description: The app's name, schema: {type: string}}
    post:
      tags: [apps]
      operationId: restartApp
      summary: Recreate the containers of services, as an update does
      requestBody:
        required: true
        content: {application/json: {schema: {type: object, additionalProperties: false, properties: {services: {type: array, items: {type: string}, description: None are all}}}}}
      responses:
        "200": {description: What is wanted now, content: {application/json: {schema: {$ref: "#/components/schemas/Deployment"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/apps/{app}/stop:
    parameters:
      - {name: app, in: path, required: true, description: The app's name, schema: {type: string}}
    post:
      tags: [apps]
      operationId: stopApp
      summary: Stop all containers of an app and keep them
      responses:
        "200": {description: What is wanted now, content: {application/json: {schema: {$ref: "#/components/schemas/Deployment"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/apps/{app}/start:
    parameters:
      - {name: app, in: path, required: true, description: The app's name, schema: {type: string}}
    post:
      tags: [apps]
      operationId: startApp
      summary: Start an app that was stopped
      parameters:
        - {name: empty, in: query, description: "Start it without the data that it had on boards that were removed, too", schema: {type: boolean}}
      responses:
        "200": {description: What is wanted now, content: {application/json: {schema: {$ref: "#/components/schemas/Deployment"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/instances:
    get:
      tags: [apps]
      operationId: listInstances
      summary: The instances of one app or of all
      description: A sub answers with its own.
      parameters:
        - {$ref: "#/components/parameters/Stale"}
        - {name: app, in: query, description: Only of this app, schema: {type: string}}
      responses:
        "200": {description: The instances, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Instance"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/volumes:
    get:
      tags: [apps]
      operationId: listVolumes
      summary: The named volumes of one app or of all
      description: Those that piccolo has made for an app that is no more are among all.
      parameters:
        - {$ref: "#/components/parameters/Stale"}
        - {name: app, in: query, description: Only of this app, schema: {type: string}}
      responses:
        "200": {description: The volumes, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Volume"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/network:
    get:
      tags: [apps]
      operationId: getNetwork
      summary: The cluster's own network, with who answers for each service now
      description: As the answering node sees it.
      parameters: [{$ref: "#/components/parameters/Stale"}]
      responses:
        "200": {description: The network, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {$ref: "#/components/schemas/Network"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/network/links:
    get:
      tags: [apps]
      operationId: listNetworkLinks
      summary: The links of the answering node to the others, each tried now
      description: It takes a second if one does not answer.
      responses:
        "200": {description: The links, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/NetworkLink"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/addresses:
    get:
      tags: [apps]
      operationId: listAddresses
      summary: The addresses by which people reach the cluster, and who holds them now
      parameters: [{$ref: "#/components/parameters/Stale"}]
      responses:
        "200": {description: The addresses, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/ClusterAddress"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/addresses/{address}:
    parameters:
      - {name: address, in: path, required: true, description: An IPv4 address of a board's LAN, schema: {type: string}}
    put:
      tags: [apps]
      operationId: addAddress
      summary: Give the cluster an address that nobody uses
      description: "A board looks whether another machine answers for it, which takes about 2 s."
      parameters:
        - {name: follow, in: query, description: "The service whose board is to hold it, as APP/SERVICE, or none. It also changes an address that the cluster has", schema: {type: string}}
      responses:
        "204": {description: The cluster has it}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [apps]
      operationId: removeAddress
      summary: Take an address from the cluster
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/secrets:
    get:
      tags: [apps]
      operationId: listSecrets
      summary: The secrets, without what is in them
      responses:
        "200": {description: The secrets, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/File"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/secrets/{name}:
    parameters:
      - {name: name, in: path, required: true, description: The secret's name, schema: {type: string}}
    put:
      tags: [apps]
      operationId: putSecret
      summary: Keep a secret, or give it another content
      description: "Services that use it are given the new content, as an update."
      parameters:
        - {name: dry_run, in: query, description: "Only tell whether anything would change: the answer has what is there, without a version where nothing is", schema: {type: boolean}}
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/FileContent"}}}
      responses:
        "200": {description: The secret without its content, content: {application/json: {schema: {allOf: [{$ref: "#/components/schemas/File"}, {type: object, required: [changed], properties: {changed: {type: boolean}}}]}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [apps]
      operationId: removeSecret
      summary: Forget a secret that no app uses
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/configs:
    get:
      tags: [apps]
      operationId: listConfigs
      summary: The configs, without what is in them
      responses:
        "200": {description: The configs, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/File"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/configs/{name}:
    parameters:
      - {name: name, in: path, required: true, description: The config's name, schema: {type: string}}
    get:
      tags: [apps]
      operationId: getConfig
      summary: A config with its content
      responses:
        "200": {description: The config, content: {application/json: {schema: {$ref: "#/components/schemas/File"}}}}
        default: {$ref: "#/components/responses/Problem"}
    put:
      tags: [apps]
      operationId: putConfig
      summary: Keep a config, or give it another content
      description: "Services that use it are given the new content, as an update."
      parameters:
        - {name: dry_run, in: query, description: "Only tell whether anything would change: the answer has what is there, without a version where nothing is", schema: {type: boolean}}
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/FileContent"}}}
      responses:
        "200": {description: The config without its content, content: {application/json: {schema: {allOf: [{$ref: "#/components/schemas/File"}, {type: object, required: [changed], properties: {changed: {type: boolean}}}]}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [apps]
      operationId: removeConfig
      summary: Forget a config that no app uses
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/images:
    get:
      tags: [images]
      operationId: listImages
      summary: The images in the cluster by name, the newest of a name first
      parameters:
        - {$ref: "#/components/parameters/Stale"}
        - {name: ref, in: query, schema: {type: string}, description: "Only what this name means now, such as app:1"}
      responses:
        "200": {description: The images, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Image"}}}}}
        default: {$ref: "#/components/responses/Problem"}
    put:
      tags: [images]
      operationId: putImage
      summary: Give an image its name
      description: All its blobs must have been sent to the answering master before. The other masters fetch them then.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/ImageRequest"}}}
      responses:
        "200": {description: The image, content: {application/json: {schema: {$ref: "#/components/schemas/Image"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/images/prune:
    post:
      tags: [images]
      operationId: pruneImages
      summary: Forget all images that no kept revision of an app uses
      responses:
        "200": {description: What is gone, content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Image"}}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/images/{id}:
    parameters: [{name: id, in: path, required: true, schema: {type: string}}]
    get:
      tags: [images]
      operationId: getImage
      summary: An image, and the masters that have all of it
      parameters:
        - {$ref: "#/components/parameters/Stale"}
        - {name: here, in: query, schema: {type: string}, description: Do not ask the other masters}
      responses:
        "200": {description: The image, content: {application/json: {schema: {$ref: "#/components/schemas/Image"}}}}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      tags: [images]
      operationId: removeImage
      summary: Forget an image that no kept revision of an app uses
      responses:
        "204": {description: Done}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/blobs/{digest}:
    parameters: [{name: digest, in: path, required: true, schema: {type: string, pattern: "^sha256:[0-9a-f]{64}$"}}]
    get:
      tags: [images]
      operationId: getBlob
      summary: A blob that is on the answering node
      description: A Range header asks for what comes from an offset on.
      responses:
        "200": {description: The blob, content: {application/octet-stream: {schema: {type: string, format: binary}}}}
        "206": {description: The part of it, content: {application/octet-stream: {schema: {type: string, format: binary}}}}
        default: {$ref: "#/components/responses/Problem"}
    patch:
      tags: [images]
      operationId: writeBlob
      summary: Send a blob, or go on with it
      description: What has come stays when the connection breaks. The last byte makes it a blob, if it is what the digest says.
      parameters:
        - {name: offset, in: query, required: true, schema: {type: integer}, description: Where the body begins in the blob}
        - {name: size, in: query, required: true, schema: {type: integer}, description: Of the whole blob}
      requestBody:
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        "200": {description: How much is there, content: {application/json: {schema: {$ref: "#/components/schemas/BlobUpload"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/blobs/{digest}/upload:
    parameters: [{name: digest, in: path, required: true, schema: {type: string, pattern: "^sha256:[0-9a-f]{64}$"}}]
    get:
      tags: [images]
      operationId: getBlobUpload
      summary: How much of a blob is on the answering node
      responses:
        "200": {description: How much is there, content: {application/json: {schema: {$ref: "#/components/schemas/BlobUpload"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/blobs/{digest}/sources:
    parameters: [{name: digest, in: path, required: true, schema: {type: string, pattern: "^sha256:[0-9a-f]{64}$"}}]
    post:
      tags: [images]
      operationId: getBlobSources
      summary: Whom the asking node is to fetch a blob from
      description: Only nodes ask. Named are nodes of its own network that asked before it; none where it is to fetch the blob from the answering master.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/BlobSourcesRequest"}}}
      responses:
        "200": {description: The nodes, content: {application/json: {schema: {$ref: "#/components/schemas/BlobSources"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/backups:
    get:
      tags: [backups]
      operationId: listBackups
      summary: The copies of the cluster's data that the answering node knows of
      description: "A master lists the snapshots on its own disk and the backups that subs hold; a sub the backup that it holds itself."
      responses:
        "200": {description: The copies, headers: {Piccolo-As-Of: {$ref: "#/components/headers/AsOf"}}, content: {application/json: {schema: {$ref: "#/components/schemas/Backups"}}}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      tags: [backups]
      operationId: saveBackup
      summary: Make a backup of the whole cluster
      description: |
        The answer is a stream: the file that `piccolo backup restore` makes the
        cluster from, sealed to the cluster's recovery key. Its last 32 bytes
        are the SHA-256 of all before them; a stream that broke off lacks them.
      responses:
        "200": {description: The backup, content: {application/octet-stream: {schema: {type: string, format: binary}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/backups/key:
    put:
      tags: [backups]
      operationId: setRecoveryKey
      summary: Name the key that backups are sealed to from now on
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/RecoveryKeyRequest"}}}
      responses:
        "200": {description: The key, content: {application/json: {schema: {$ref: "#/components/schemas/RecoveryKey"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/self/leave:
    post:
      tags: [server]
      operationId: leave
      summary: Take the answering node out of its cluster
      description: Only over the local socket.
      responses:
        "204": {description: Done; the daemon stops}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/self/recovery:
    get:
      tags: [server]
      operationId: getRecovery
      summary: What a recovery on the answering master would do
      description: Only over the local socket. A conflict where a majority of the masters answers.
      responses:
        "200": {description: The outlook, content: {application/json: {schema: {$ref: "#/components/schemas/RecoveryOutlook"}}}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      tags: [server]
      operationId: recover
      summary: Make the answering master the one of a new epoch of the cluster's history
      description: Only over the local socket. The node's parts restart; its status tells when it serves.
      responses:
        "202": {description: It has begun, content: {application/json: {schema: {$ref: "#/components/schemas/RecoveryOutlook"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /api/v1/openapi.yaml:
    get:
      tags: [server]
      operationId: getOpenAPI
      summary: This document
      security: [{}]
      responses:
        "200": {description: The document, content: {application/yaml: {schema: {type: string}}}}
        default: {$ref: "#/components/responses/Problem"}
  /healthz:
    get:
      tags: [server]
      operationId: getHealth
      summary: Whether the process answers
      security: [{}]
      responses:
        "200":
          description: It does
          headers: {Piccolo-Client-Address: {description: "where the request came from, as ADDRESS:PORT", schema: {type: string}}}
          content: {application/json: {schema: {$ref: "#/components/schemas/Health"}}}
        default: {$ref: "#/components/responses/Problem"}
  /readyz:
    get:
      tags: [server]
      operationId: getReadiness
      summary: Whether the node is ready to serve
      security: [{}]
      responses:
        "200": {description: It is, content: {application/json: {schema: {$ref: "#/components/schemas/Health"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /metrics:
    get:
      tags: [server]
      operationId: getMetrics
      summary: Figures for Prometheus
      responses:
        "200": {description: The figures, content: {text/plain: {schema: {type: string}}}}
        default: {$ref: "#/components/responses/Problem"}
components:
  securitySchemes:
    token: {type: http, scheme: bearer, description: "An administrator's token, as `piccolo init` leaves it in admin.token; a key; or a session"}
    cookie: {type: apiKey, in: cookie, name: __Host-piccolo, description: "The console's session"}
    certificate: {type: mutualTLS, description: A node's certificate}
  parameters:
    Node: {name: id, in: path, required: true, description: The node's id or name, schema: {type: string}}
    Stale: {name: stale, in: query, description: "Answer at once with what this node knows: 1 or true", schema: {enum: ["1", "0", "true", "false"]}}
    Stats: {name: stats, in: query, description: "Also fetch CPU and memory figures from the nodes: 1 or true", schema: {enum: ["1", "0", "true", "false"]}}
    Container: {name: container, in: path, required: true, description: The container's name or id, schema: {type: string}}
    Follow: {name: follow, in: query, description: "Go on with what is written from now on: 1 or true", schema: {enum: ["1", "0", "true", "false"]}}
    Tail: {name: tail, in: query, description: "Begin with so many of the newest lines of each container; -1, all, where it is absent", schema: {type: integer, minimum: -1}}
    Since: {name: since, in: query, description: Only lines after this time, schema: {type: string, format: date-time}}
    Until: {name: until, in: query, description: Only lines before this time, schema: {type: string, format: date-time}}
  headers:
    AsOf: {description: "Present where the answer is not live: the time of the last word from a master", schema: {type: string, format: date-time}}
  responses:
    Problem:
      description: The request was not carried out
      headers:
        Retry-After: {description: With 429, schema: {type: integer}}
        WWW-Authenticate: {description: With 401, schema: {type: string}}
        Allow: {description: With 405, schema: {type: string}}
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
  schemas:
    Problem:
      type: object
      additionalProperties: false
      required: [type, title, status, detail, kind]
      properties:
        type: {type: string, pattern: "^urn:piccolo:problem:"}
        title: {type: string, minLength: 1}
        status: {type: integer, minimum: 400, maximum: 599}
        detail: {type: string, minLength: 1}
        instance: {type: string, description: The path of the request}
        kind: {enum: [invalid, not-found, conflict, unauthenticated, denied, unavailable, too-large, too-many-requests, internal]}
        hint: {type: string, description: What to try}
        reasons: {type: array, items: {type: string}, description: Every reason where there are several}
    LogLine:
      description: One line of the answers of media type application/x-ndjson
      type: object
      additionalProperties: false
      required: [time, stream, text]
      properties:
        node: {type: string}
        node_name: {type: string}
        container: {type: string}
        app: {type: string}
        service: {type: string}
        slot: {type: integer}
        time: {type: string, format: date-time, description: By the clock of the container's node}
        stream: {enum: [stdout, stderr, piccolo]}
        text: {type: string}
    ExecRequest:
      type: object
      additionalProperties: false
      required: [command]
      properties:
        container: {type: string, description: Ignored; the path says it}
        command: {type: array, minItems: 1, items: {type: string}}
        env: {type: array, items: {type: string}, description: NAME=value}
        user: {type: string}
        work_dir: {type: string}
        stdin: {type: boolean}
        tty: {type: boolean}
        rows: {type: integer, minimum: 0, maximum: 65535}
        cols: {type: integer, minimum: 0, maximum: 65535}
    Role: {enum: [master, sub]}
    NodeStatus: {enum: [Pending, Initializing, Ready, NotReady, Maintenance, Terminating]}
    Reason: {enum: [Unreachable, HeartbeatMissed, MemoryPressure, DiskPressure, CPUPressure, PodmanDown, ReadinessFailed, ClockSkew, CertificateExpired]}
    Kind: {enum: [topology, node, container, app, instance, alert, event]}
    AppStatus:
      type: object
      required: [name, revision, running_revision, state, services, since, created_at, by]
      properties:
        name: {type: string}
        revision: {type: integer, description: The one that is wanted}
        running_revision: {type: integer, description: The newest that was good; 0 for none}
        previous_revision: {type: integer, description: What a rollback without a number goes back to}
        state: {enum: [Running, Deploying, Degraded, RollingBack, RolledBack, Paused, Stopped]}
        reason: {type: string}
        log: {type: array, items: {type: string}, description: The last lines of what failed}
        services: {type: array, items: {$ref: "#/components/schemas/ServiceStatus"}}
        down: {type: boolean, description: "Every service is down, except for jobs that have completed"}
        unreachable: {type: array, items: {type: string}, description: "Services that do not reach others that they name, since these are on other nodes"}
        generation: {type: integer, description: Counts the changes of what is wanted}
        since: {type: string, format: date-time}
        created_at: {type: string, format: date-time, description: Of the wanted revision}
        by: {type: string}
    ServiceStatus:
      type: object
      additionalProperties: false
      required: [name, image, mode, wanted, running, good]
      properties:
        name: {type: string}
        image: {type: string}
        mode: {enum: [replicated, global]}
        wanted: {type: integer}
        running: {type: integer}
        good: {type: integer, description: "Those that run, and are healthy where that is checked"}
        down: {type: string, description: "Set while it has no ready instance: a sentence that names the service and the cause"}
    Instance:
      type: object
      additionalProperties: false
      required: [id, app, service, slot, revision, image, state, since, exit_code, restarts, failures]
      properties:
        id: {type: string, description: The container's name on its node}
        app: {type: string}
        service: {type: string}
        slot: {type: string, description: "1 to the number of replicas, or the node's id of a global service"}
        revision: {type: integer}
        image: {type: string}
        state: {enum: [Pending, Pulling, Starting, Running, Healthy, Unhealthy, BackOff, Stopping, Stopped, Failed, Lost]}
        reason: {type: string}
        since: {type: string, format: date-time}
        container: {type: string, description: Podman's id}
        started_at: {type: string, format: date-time}
        exit_code: {type: integer}
        completed: {type: boolean, description: "It ended well and is not started again, also where its container has been removed since"}
        restarts: {type: integer}
        failures: {type: integer, description: In a row}
        halted: {type: boolean, description: "The node's plan says that it is to stop, and nothing of it runs"}
        stop_mark: {type: integer, description: "Tells one word to stop from another: the revision of the last plan that said otherwise"}
        healthy_within: {allOf: [{$ref: "#/components/schemas/Duration"}], description: "After a start its health check, the file's or the image's, has passed or failed by then; 0s: none is made. Absent: not known"}
        log: {type: array, items: {type: string}}
        node: {type: string}
        node_name: {type: string}
    Volume:
      type: object
      additionalProperties: false
      required: [name, node, node_name]
      properties:
        name: {type: string, description: Podman's}
        app: {type: string, description: "Absent: of an app that is no more"}
        volume: {type: string, description: Its name in the Compose file}
        external: {type: boolean, description: Piccolo has not made it}
        floating: {type: boolean, description: Its service may start elsewhere with an empty one}
        node: {type: string}
        node_name: {type: string}
        as_of: {type: string, format: date-time, description: "Set while the node is lost: when it was heard of last"}
        used_by: {type: array, items: {type: string}, description: The instances on the node that mount it}
    Network:
      type: object
      additionalProperties: false
      required: [range, networks, services]
      properties:
        range: {type: string, description: "Empty: no app is on it yet"}
        networks: {type: array, items: {$ref: "#/components/schemas/AppNetwork"}}
        services: {type: array, items: {$ref: "#/components/schemas/NetworkService"}}
    AppNetwork:
      type: object
      additionalProperties: false
      required: [name, apps]
      properties:
        name: {type: string, description: "APP_NETWORK, or the network's own name"}
        apps: {type: array, items: {type: string}}
        internal: {type: boolean, description: Nobody on it gets out of the cluster's network}
    NetworkService:
      type: object
      additionalProperties: false
      required: [app, service, address, networks, ports, endpoints]
      properties:
        app: {type: string}
        service: {type: string}
        address: {type: string, description: It never changes}
        networks: {type: array, items: {$ref: "#/components/schemas/ServiceNames"}}
        ports: {type: array, items: {$ref: "#/components/schemas/PublishedPort"}, description: Each node serves them}
        host: {type: string, description: The name by which every node leads browsers to it}
        endpoints: {type: array, items: {$ref: "#/components/schemas/ServiceEndpoint"}}
    ServiceNames:
      type: object
      additionalProperties: false
      required: [network, names]
      properties:
        network: {type: string}
        names: {type: array, items: {type: string}}
    PublishedPort:
      type: object
      additionalProperties: false
      required: [container_port, protocol]
      properties:
        host_ip: {type: string}
        host_port: {type: integer}
        container_port: {type: integer}
        protocol: {type: string}
        own_node: {type: boolean, description: Only the node that the container runs on serves it}
    ServiceEndpoint:
      type: object
      additionalProperties: false
      required: [instance, node_name, address, answers]
      properties:
        instance: {type: string}
        node_name: {type: string}
        address: {type: string}
        answers: {type: boolean, description: Clients are led to it now}
        reason: {type: string, description: Why not}
    ClusterAddress:
      type: object
      description: An address by which people reach the cluster
      required: [address]
      properties:
        address: {type: string}
        created_at: {type: string, format: date-time}
        by: {type: string, description: Who gave it to the cluster}
        follows: {type: string, description: "The service whose board is to hold it, as APP/SERVICE"}
        holder: {type: string, description: Name of the node that has it now}
        nodes: {type: array, items: {type: string}, description: Names of the nodes that may have it}
    NetworkLink:
      type: object
      additionalProperties: false
      required: [from, to, kind, bytes_received, bytes_sent, round_trip_ms, loss_percent]
      properties:
        from: {type: string}
        to: {type: string}
        kind: {type: string, description: "kernel, or process where the kernel of `from` has no WireGuard"}
        address: {type: string, description: At which `from` reaches `to`}
        handshake_at: {type: string, format: date-time, description: When both proved who they are last}
        bytes_received: {type: integer}
        bytes_sent: {type: integer}
        round_trip_ms: {type: number, description: "The shortest of a few packets now; 0: none came back"}
        loss_percent: {type: integer, description: The share of them that got no answer}
        reason: {type: string, description: "Why nothing comes back, and what to try"}
    Deployment:
      type: object
      additionalProperties: false
      required: [app, revision, changed]
      properties:
        app: {type: string}
        revision: {type: integer}
        generation: {type: integer, description: "Of what is wanted: a status of an older one does not know of the change yet"}
        changed: {type: boolean, description: False where everything was so already}
        stopped: {type: boolean, description: "The app is, and nothing of it runs before it is started"}
        dry_run: {type: boolean}
        changes: {type: array, items: {type: string}, description: "Of a dry run: secrets and configs that get another content first, as the request says"}
        missing: {type: array, items: {type: string}, description: "Of a dry run: secrets and configs that are not in the cluster, such as `secret password`"}
        moves: {type: array, items: {$ref: "#/components/schemas/Move"}}
        pending: {type: array, items: {$ref: "#/components/schemas/Instance"}}
        node: {type: string, description: "Only the instances of this node, a sub, are changed, by root on its machine"}
        instances: {type: array, items: {$ref: "#/components/schemas/Instance"}, description: Those of node that are changed}
        unkept: {type: string, description: "Why that is not on the node's disk: it holds until the daemon ends"}
        loose: {type: array, items: {type: string}, description: "Images whose content is not noted, since their registry was not reached: nodes may run different ones"}
        notes: {type: array, items: {type: string}, description: "What may not be expected, such as a port that another app publishes too"}
    Endpoint:
      type: object
      additionalProperties: false
      description: A published port of an instance that runs
      required: [service, node_name, url]
      properties:
        service: {type: string}
        node_name: {type: string, description: Empty where every node answers}
        silent: {type: array, items: {type: string}, description: Nodes that do not answer though every node is to}
        url: {type: string, description: "Such as http://10.0.0.2:8080. Its scheme is a guess by the container's port"}
        hint: {type: string, description: What is missing until people can use it; left out for nothing}
    Move:
      type: object
      additionalProperties: false
      required: [app, instance, why]
      properties:
        app: {type: string}
        instance: {type: string}
        from: {type: string, description: "A node's id; absent: it starts. The same as to: it takes the place of another one of its slot"}
        to: {type: string, description: "A node's id; absent: it stops"}
        from_name: {type: string}
        to_name: {type: string}
        why: {type: string}
    App:
      type: object
      additionalProperties: false
      description: What `piccolo deploy` makes of a Compose file
      required: [name, services]
      properties:
        name: {type: string}
        revision: {type: integer, description: Set by the masters}
        services: {type: array, items: {$ref: "#/components/schemas/Service"}}
        volumes: {type: object, additionalProperties: {type: object}}
        networks: {type: object, additionalProperties: {type: object}}
        created_at: {type: string, format: date-time}
        by: {type: string}
        reason: {type: string}
        parent: {type: string, description: "Set by the masters: the id of the parent cluster that has given the app to this one"}
    Service:
      type: object
      additionalProperties: false
      required: [name, spec, mode]
      properties:
        name: {type: string}
        spec: {type: object, required: [image], properties: {image: {type: string}}, description: What its containers are made with}
        mode: {enum: [replicated, global]}
        replicas: {type: integer}
        placement: {type: object}
        update: {type: object}
        rollback: {type: object}
        depends_on: {type: array, items: {type: object}}
        exclusive: {type: boolean}
        move_after: {$ref: "#/components/schemas/Duration"}
        metrics: {$ref: "#/components/schemas/MetricsEndpoint"}
        logs: {$ref: "#/components/schemas/LogTarget"}
        web:
          type: object
          additionalProperties: false
          description: The name of a host at which every node leads people to the service
          required: [host, port]
          properties:
            host: {type: string}
            port: {type: integer, description: "The container's, where it speaks HTTP"}
            h2c: {type: boolean, description: "It speaks only HTTP/2, without TLS"}
            trusted_proxies: {type: string, description: "Addresses and networks whose X-Forwarded headers are believed, separated by commas"}
    File:
      type: object
      required: [name, version, bytes, created_at, by]
      properties:
        name: {type: string}
        version: {type: string}
        bytes: {type: integer}
        created_at: {type: string, format: date-time}
        by: {type: string}
        app: {type: string, description: "The app whose Compose file brought it along; it never changes"}
        of: {type: string, description: Its name in that Compose file}
        used_by: {type: array, items: {type: string}, description: Apps}
        content: {type: string, contentEncoding: base64, description: Never of a secret}
    FileContent:
      type: object
      additionalProperties: false
      required: [content]
      properties:
        content: {type: string, contentEncoding: base64}
        app: {type: string, description: "It comes with this app: each content is a file of its own, whose name the answer has"}
    LogLevel: {enum: [debug, info, warn, error]}
    Duration: {type: string, description: "In Go's notation, such as 10s or 1m30s"}
    Labels: {type: object, additionalProperties: {type: string}}
    Resources:
      type: object
      additionalProperties: false
      required: [cpu, memory, disk]
      properties:
        cpu: {type: integer, description: Logical processors}
        memory: {type: integer, description: MB}
        disk: {type: integer, description: GB of the file system that holds the data directory}
    Platform:
      type: object
      additionalProperties: false
      required: [os, arch]
      properties:
        os: {type: string}
        arch: {type: string}
        variant: {type: string, description: ARM version of a 32-bit binary}
        kernel: {type: string}
        model: {type: string, description: The board's own name for itself}
    Usage:
      type: object
      additionalProperties: false
      required: [at, cpu_percent, load1, memory_used, memory_available, disk_used_percent, network_received, network_sent, uptime_seconds]
      properties:
        at: {type: string, format: date-time}
        cpu_percent: {type: number}
        load1: {type: number}
        memory_used: {type: integer, description: MB}
        memory_available: {type: integer, description: MB}
        memory_overhead: {type: integer, description: "MB that piccolo, Podman's service, conmon and aardvark-dns hold of it"}
        disk_used_percent: {type: number}
        temperature: {type: number, description: Degrees Celsius}
        network_received: {type: integer, description: Bytes since the board started}
        network_sent: {type: integer, description: Bytes since the board started}
        device_written: {type: integer, description: Bytes since the board started}
        flash_mb_per_day: {type: number, description: "MB (10^6 bytes) a day written to the disks of the data directory, of Podman's storage and of the journal, by everything on the board; absent in the daemon's first ten minutes"}
        uptime_seconds: {type: integer}
    Node:
      type: object
      additionalProperties: false
      required: [id, name, ip, role, status, reasons, resources, created_at, status_since, labels, version, platform, gossip_port]
      properties:
        id: {type: string}
        name: {type: string}
        former_names: {type: array, items: {type: string}, description: "What it was called before `piccolo node rename`, the newest last"}
        ip: {type: string}
        role: {$ref: "#/components/schemas/Role"}
        role_reason: {type: string, description: Why the cluster itself gave the node its role}
        seat: {enum: [joining, standby, voter], description: "What a master is in the store; left out on a sub"}
        status: {$ref: "#/components/schemas/NodeStatus"}
        reasons: {type: array, items: {$ref: "#/components/schemas/Reason"}}
        resources: {$ref: "#/components/schemas/Resources"}
        created_at: {type: string, format: date-time}
        status_since: {type: string, format: date-time}
        link: {type: string, enum: [lan, wifi, wan], description: The profile by which its silence is judged}
        degraded:
          type: array
          description: Its links that do not work although both ends live
          items:
            type: object
            description: The node from gets no answer from the node to
            properties:
              from: {type: string}
              to: {type: string}
        lost_since: {type: string, format: date-time, description: "Since when it is Unreachable or misses heartbeats"}
        last_heartbeat: {type: string, format: date-time}
        labels: {$ref: "#/components/schemas/Labels"}
        version: {type: string}
        format: {type: integer, description: "Which fields and messages the node understands; absent: those of the first release"}
        format_of: {type: string, description: The version that has told the format}
        platform: {$ref: "#/components/schemas/Platform"}
        tunnel_ip: {type: string, description: "The node's address on the cluster's network, while the others do not reach it at `ip`"}
        gossip_port: {type: integer}
        api_port: {type: integer}
        machine_id: {type: string}
        log_level: {$ref: "#/components/schemas/LogLevel"}
        ports: {type: string, description: "The published ports that the node offers, such as 80,443,8000-8010, or none; left out for all"}
        plan_revision: {type: integer}
        applied_revision: {type: integer}
        apply_error: {type: string}
        reached: {type: boolean, description: "Only from a node that has lost the masters, and of others: it sees this one in the mesh"}
        contested: {type: boolean, description: "applied_revision is of a part of the cluster's history that the masters have lost, and the node keeps it until an administrator chooses"}
        supersedes: {type: integer, description: The newest such revision that an administrator has given up}
        usage: {$ref: "#/components/schemas/Usage"}
    NodePatch:
      type: object
      additionalProperties: false
      properties:
        name: {type: string, description: Another name; the node still answers to the old one}
        labels: {type: object, additionalProperties: {type: [string, "null"]}, description: A label that is null is removed}
        log_level: {type: [string, "null"], description: Null or empty removes the node's own level}
        ports: {type: [string, "null"], description: "The published ports that the node offers, such as 80,443,8000-8010, or none; null or empty for all"}
        role: {enum: [sub, master], description: "Makes a sub a master, or a master a sub; changed alone"}
        status: {enum: [Maintenance, Ready, Initializing], description: "Maintenance, Ready to resume, Initializing to approve"}
        supersedes: {type: integer, description: "Makes the masters' plan count on a node that keeps its own, which must be of this revision; changed alone"}
    NodePlan:
      type: object
      additionalProperties: false
      required: [node, name, revision, applied_revision, contested, start, stop, same]
      properties:
        node: {type: string}
        name: {type: string}
        revision: {type: integer, description: Of the plan that the masters hold}
        applied_revision: {type: integer, description: Of the plan that the node obeys}
        contested: {type: boolean, description: "The node keeps its own plan, which the masters have lost, until an administrator chooses"}
        start: {type: array, items: {$ref: "#/components/schemas/PlanChange"}, description: What would start there by the masters' plan}
        stop: {type: array, items: {$ref: "#/components/schemas/PlanChange"}, description: What would stop}
        same: {type: integer, description: How many containers would stay as they are}
    DrainStep:
      type: object
      additionalProperties: false
      required: [instance, app, service, slot, action]
      properties:
        instance: {type: string}
        app: {type: string}
        service: {type: string}
        slot: {type: string}
        action: {type: string, enum: [moves, stops, stays], description: "stops: until the node resumes. stays: it keeps running, because it fits on no other node"}
        to_name: {type: string, description: The node that it moves to}
        why: {type: string, description: Why it stops or stays}
    PlanChange:
      type: object
      additionalProperties: false
      required: [instance, app, service, image]
      properties:
        instance: {type: string}
        app: {type: string}
        service: {type: string}
        image: {type: string}
    Container:
      type: object
      additionalProperties: false
      required: [id, name, image, state, exit_code, restarts, ports, created_at]
      properties:
        id: {type: string}
        name: {type: string}
        image: {type: string}
        state: {type: string, description: "In Podman's words: created, running, paused, exited …"}
        health: {type: string}
        exit_code: {type: integer}
        restarts: {type: integer}
        ports: {type: array, items: {$ref: "#/components/schemas/Port"}}
        created_at: {type: string, format: date-time}
        started_at: {type: string, format: date-time}
        finished_at: {type: string, format: date-time}
        labels: {$ref: "#/components/schemas/Labels"}
        reason: {type: string, description: "Why it does not run, where the node itself has a reason and is asked"}
        node: {type: string, description: The node's id}
        node_name: {type: string}
        as_of: {type: string, format: date-time, description: "Set while the node is lost: when it was heard of last"}
        stats: {$ref: "#/components/schemas/ContainerStats"}
    Port:
      type: object
      additionalProperties: false
      required: [host_port, container_port, protocol]
      properties:
        host_ip: {type: string}
        host_port: {type: integer}
        container_port: {type: integer}
        protocol: {enum: [tcp, udp, sctp]}
    ContainerStats:
      type: object
      additionalProperties: false
      required: [cpu_percent, memory_bytes, memory_limit]
      properties:
        cpu_percent: {type: number, description: Of one processor}
        memory_bytes: {type: integer}
        memory_limit: {type: integer, description: 0 for none}
    Alert:
      type: object
      additionalProperties: false
      required: [id, kind, severity, message, raised_at]
      properties:
        id: {type: string}
        kind: {type: string}
        node: {type: string}
        node_name: {type: string}
        severity: {enum: [info, warning, error]}
        message: {type: string}
        hint: {type: string}
        raised_at: {type: string, format: date-time}
        app: {type: string}
        silenced: {type: string, description: Why no channel hears of it now}
    Backups:
      type: object
      additionalProperties: false
      required: [fingerprint, snapshots, held]
      properties:
        key: {$ref: "#/components/schemas/RecoveryKey"}
        key_file: {type: string, description: "Where the recovery key's secret half lies on the sub that answers, where it should not stay"}
        fingerprint: {type: string, description: Of the cluster's CA}
        snapshots: {type: array, items: {$ref: "#/components/schemas/Snapshot"}, description: "On the disk of the master that answers, the newest first"}
        held: {type: array, items: {$ref: "#/components/schemas/HeldBackup"}}
    RecoveryKey:
      type: object
      additionalProperties: false
      required: [recipient, created_at]
      properties:
        recipient: {type: string, pattern: "^age1", description: The public half of the cluster's recovery key}
        created_at: {type: string, format: date-time}
        on_master: {type: string, description: "Path of the secret half, where it still lies on the master that answers"}
    RecoveryKeyRequest:
      type: object
      additionalProperties: false
      required: [recipient]
      properties:
        recipient: {type: string, pattern: "^age1"}
        replace: {type: boolean, description: Replace the one that there is}
    Snapshot:
      type: object
      additionalProperties: false
      required: [path, revision, time, bytes]
      properties:
        path: {type: string}
        revision: {type: integer}
        time: {type: string, format: date-time}
        bytes: {type: integer}
    HeldBackup:
      type: object
      additionalProperties: false
      required: [node, node_name, revision, epoch, time, bytes, recipient]
      properties:
        node: {type: string, description: Id of the sub that holds it}
        node_name: {type: string}
        path: {type: string, description: "Where it lies; told by the sub itself only"}
        revision: {type: integer, description: Of the store}
        epoch: {type: integer}
        time: {type: string, format: date-time, description: When the snapshot in it was taken}
        bytes: {type: integer}
        recipient: {type: string, description: The public half of the key that opens it}
    Event:
      type: object
      additionalProperties: false
      required: [at, kind, message]
      properties:
        at: {type: string, format: date-time}
        kind: {type: string}
        node: {type: string, description: A node's name}
        message: {type: string}
        severity: {type: string, description: "info, warning or error"}
        sequence: {type: integer, description: "Counts what the node itself has told; absent for what masters tell"}
        clock_untrusted: {type: boolean, description: "The node did not know the time; at is the earliest that it can have been"}
        received_at: {type: string, format: date-time, description: "When the node told it, where that was later than it happened"}
        data: {type: object, additionalProperties: {type: string}, description: For programs}
    Change:
      type: object
      additionalProperties: false
      required: [type]
      properties:
        type: {enum: [put, delete, reset, synced, cut]}
        kind: {$ref: "#/components/schemas/Kind"}
        key: {type: string, description: "Unique within the kind: a node's id, \"<node id>/<container id>\", an alert's id …"}
        object: {description: "With put: the Node, Container, Alert, Topology or Event"}
        reason: {type: string, description: With cut}
    ClusterType: {enum: [basic, edge-cloud, multi-cluster, geo-distributed]}
    Config:
      type: object
      additionalProperties: false
      required: [heartbeat_interval, log_level, approval]
      properties:
        heartbeat_interval: {$ref: "#/components/schemas/Duration"}
        log_level: {$ref: "#/components/schemas/LogLevel"}
        approval: {enum: [token, manual]}
        masters: {enum: [0, 1, 3, 5], description: "How many masters self-repair keeps, out of the subs with the label piccolo.io/master-eligible=true; 0 or left out: none"}
        replace_after: {$ref: "#/components/schemas/Duration"}
        logs: {$ref: "#/components/schemas/LogTarget"}
        trusted_origins: {type: string, description: "Origins of reverse proxies in front of the console, with commas between them"}
        acme_directory: {type: string, description: "URL of the ACME directory that signs certificates for the names of hosts; left out: only the cluster does"}
    Topology:
      type: object
      additionalProperties: false
      required: [id, name, type, master_nodes, sub_nodes, config]
      properties:
        id: {type: string}
        name: {type: string}
        type: {$ref: "#/components/schemas/ClusterType"}
        master_nodes: {type: array, items: {type: string}}
        sub_nodes: {type: array, items: {type: string}}
        parent_cluster: {type: string, description: Follows from the clusters and cannot be set}
        child_clusters: {type: array, items: {type: string}, description: Follows from the clusters and cannot be set}
        config: {$ref: "#/components/schemas/Config"}
        revision: {type: integer}
    TopologyChange:
      type: object
      additionalProperties: false
      required: [name, type, config]
      properties:
        id: {type: string}
        name: {type: string}
        type: {$ref: "#/components/schemas/ClusterType"}
        master_nodes: {type: array, items: {type: string}}
        sub_nodes: {type: array, items: {type: string}}
        parent_cluster: {type: string, description: Follows from the clusters and cannot be set}
        child_clusters: {type: array, items: {type: string}, description: Follows from the clusters and cannot be set}
        config: {$ref: "#/components/schemas/Config"}
        revision: {type: integer}
    Self:
      type: object
      additionalProperties: false
      required: [id, name, role, version, mode, attached, since, plan_revision, waiting, started_at]
      properties:
        id: {type: string}
        name: {type: string}
        role: {$ref: "#/components/schemas/Role"}
        version: {type: string}
        hostname: {type: string, description: "The machine's, where the node has another name"}
        clock_doubt: {type: string, description: "Why the node's clock is not believed"}
        mode: {enum: [Online, Suspect, Offline, CatchingUp, Removed]}
        attached: {type: boolean, description: "a session with a master is open, whatever the mode"}
        mode_reason: {type: string}
        since: {type: string, format: date-time}
        master: {type: string, description: "host:port of the master that the node is attached to"}
        plan_revision: {type: integer}
        plan_as_of: {type: string, format: date-time, description: "when a master said last that this is the newest plan, or gave it"}
        plan_trouble: {type: string, description: "what is wrong with the plan that the node has kept, until a master has given it one"}
        stopped_locally: {type: array, items: {type: string}, description: "Instances of the plan that root has stopped on the machine itself"}
        volumes: {type: array, items: {type: string}, description: "Volumes of the plan's instances that lie on this node, as APP/VOLUME"}
        now: {type: string, format: date-time, description: "The node's time, by which all others here are to be read"}
        up_seconds: {type: number, description: "For how long the daemon has run, whatever its clock says"}
        waiting: {type: integer, description: "events that the masters do not have yet"}
        leader: {type: string, description: "The master that leads the others, as this one knows it; absent on a sub, and while none is known"}
        term: {type: integer, description: "The number of its time in office: each has one leader at most"}
        flash_mb_per_day: {type: number, description: As in a node's usage}
        memory_overhead: {type: integer, description: As in a node's usage}
        started_at: {type: string, format: date-time}
        certificate_expires: {type: string, format: date-time, description: Absent while the certificate is lost}
        epoch: {type: integer, description: Number of the newest part of the cluster's history that the node has heard of}
        store: {$ref: "#/components/schemas/Store"}
        island: {$ref: "#/components/schemas/Island"}
    Island:
      type: object
      additionalProperties: false
      description: Whom a node sees that reaches no master; absent otherwise
      required: [nodes, newest_plan]
      properties:
        nodes: {type: array, items: {$ref: "#/components/schemas/Neighbour"}}
        newest_plan: {type: integer, description: "The highest revision of the plans that any of them obeys, the node that answers included"}
    Neighbour:
      type: object
      additionalProperties: false
      required: [id, name, role]
      properties:
        id: {type: string}
        name: {type: string}
        role: {enum: [master, sub]}
        plan_revision: {type: integer}
    Store:
      type: object
      description: How a master stands with its store; absent on a sub
      additionalProperties: false
      required: [state]
      properties:
        state: {enum: [Serving, NoMajority, Away]}
        since: {type: string, format: date-time}
        reason: {type: string, description: "Why it does not serve, in words"}
        partial: {type: boolean, description: It lost the other masters before it had all that they know}
    RecoveryOutlook:
      type: object
      additionalProperties: false
      required: [node, epoch, revision, lost_masters, warnings]
      properties:
        node: {type: string}
        epoch: {type: integer, description: The one that begins}
        revision: {type: integer, description: Of the newest write that the node knows}
        revision_at: {type: string, format: date-time, description: When that came; absent where it is not known}
        lost_masters: {type: array, items: {$ref: "#/components/schemas/LostMaster"}}
        warnings: {type: array, items: {type: string}, description: "What may be lost, in words"}
    LostMaster:
      type: object
      additionalProperties: false
      required: [name, address]
      properties:
        name: {type: string}
        address: {type: string}
        heard_at: {type: string, format: date-time, description: Absent where it was not heard since the node has started}
    Image:
      type: object
      additionalProperties: false
      required: [id, ref, digest, platforms, size, blobs, pushed_at, by]
      properties:
        id: {type: string}
        ref: {type: string, description: The name that Compose files use}
        digest: {type: string}
        platforms: {type: array, items: {type: string}, description: "Such as linux/arm64"}
        size: {type: integer, description: Bytes of all blobs}
        blobs: {type: array, items: {$ref: "#/components/schemas/Blob"}}
        pushed_at: {type: string, format: date-time}
        by: {type: string}
        by_operator: {type: boolean, description: "An operator has pushed it: an app that reaches into the board gets it only by its digest"}
        newest: {type: boolean, description: The name means this content}
        used_by: {type: array, items: {type: string}, description: Apps of which a kept revision uses it}
        registry: {type: string, description: "The registry that the name means, where the image is not in the cluster and only its content was noted"}
        held_by: {type: array, items: {type: string}, description: "Masters that have all of it, where that was asked"}
        unfit: {type: array, items: {type: string}, description: Nodes that it is not made for}
        changed: {type: boolean, description: The name meant another content before}
    Blob:
      type: object
      additionalProperties: false
      required: [digest, size]
      properties:
        digest: {type: string}
        size: {type: integer}
    BlobUpload:
      type: object
      additionalProperties: false
      required: [digest, offset, complete]
      properties:
        digest: {type: string}
        offset: {type: integer, description: Where it goes on}
        complete: {type: boolean}
        coming: {type: boolean, description: The node fetches the rest of it just now}
    BlobSourcesRequest:
      type: object
      additionalProperties: false
      required: [port]
      properties:
        port: {type: integer, minimum: 0, maximum: 65535, description: At which the node serves blobs to others; 0 where it does not}
        not: {type: array, maxItems: 200, items: {type: string}, description: Ids of nodes that are not to be named}
    BlobSources:
      type: object
      additionalProperties: false
      required: [nodes]
      properties:
        nodes: {type: array, items: {$ref: "#/components/schemas/BlobNode"}, description: The best first}
    BlobNode:
      type: object
      additionalProperties: false
      required: [id, name, address]
      properties:
        id: {type: string}
        name: {type: string}
        address: {type: string, description: "host:port"}
    ImageRequest:
      type: object
      additionalProperties: false
      required: [ref, digest]
      properties:
        ref: {type: string}
        digest: {type: string, description: Of its manifest or index}
    Status:
      type: object
      additionalProperties: false
      required: [cluster, self, nodes, degraded, containers, running, alerts, advice]
      properties:
        cluster: {$ref: "#/components/schemas/Topology"}
        self: {$ref: "#/components/schemas/Self"}
        nodes: {type: object, propertyNames: {$ref: "#/components/schemas/NodeStatus"}, additionalProperties: {type: integer}}
        degraded: {type: integer, description: Nodes that live and that some do not reach}
        containers: {type: integer}
        running: {type: integer}
        alerts: {type: array, items: {$ref: "#/components/schemas/Alert"}}
        as_of: {type: string, format: date-time}
        down: {type: array, items: {type: string}, description: A sentence for each service without a ready instance}
        advice: {type: array, items: {type: string}}
    Version:
      type: object
      additionalProperties: false
      required: [version, api, go, os, arch]
      properties:
        version: {type: string}
        api: {type: array, items: {type: string}}
        go: {type: string}
        os: {type: string}
        arch: {type: string}
    Health:
      type: object
      additionalProperties: false
      required: [status]
      properties:
        status: {enum: [ok, ready]}
    Token:
      type: object
      additionalProperties: false
      required: [id, role, created_at, expires_at, uses]
      properties:
        id: {type: string}
        role: {enum: [master, sub, cluster]}
        created_at: {type: string, format: date-time}
        expires_at: {type: string, format: date-time}
        uses: {type: integer}
        description: {type: string}
        once: {type: boolean, description: It lets in one node}
        expected_only: {type: boolean, description: "It lets in only expected boards, each once"}
        used_by: {type: string, description: The id of the node that has used a token for one use}
    TokenRequest:
      type: object
      additionalProperties: false
      properties:
        role: {enum: [master, sub, cluster]}
        ttl: {$ref: "#/components/schemas/Duration"}
        description: {type: string, maxLength: 200}
        once: {type: boolean, description: It lets in one node}
        expected_only: {type: boolean, description: "It lets in only expected boards, each once"}
    TokenCreated:
      type: object
      additionalProperties: false
      required: [id, role, created_at, expires_at, uses, token, join_command]
      properties:
        id: {type: string}
        role: {enum: [master, sub, cluster]}
        created_at: {type: string, format: date-time}
        expires_at: {type: string, format: date-time}
        uses: {type: integer}
        description: {type: string}
        token: {type: string}
        join_command: {type: string, description: The line to type on the new board}
        once: {type: boolean, description: It lets in one node}
        expected_only: {type: boolean, description: "It lets in only expected boards, each once"}
        used_by: {type: string, description: The id of the node that has used a token for one use}
    ExpectRequest:
      type: object
      additionalProperties: false
      required: [name]
      properties:
        name: {type: string}
        serial: {type: string, description: Either this or mac says which board it is}
        mac: {type: string}
        labels: {type: object, additionalProperties: {type: string}}
    ExpectedNode:
      type: object
      additionalProperties: false
      required: [name]
      properties:
        name: {type: string}
        serial: {type: string, description: Either this or mac says which board it is}
        mac: {type: string}
        labels: {type: object, additionalProperties: {type: string}}
        created_at: {type: string, format: date-time}
        node_id: {type: string, description: The node that the board became; absent while it is expected}
    RelatedClusters:
      type: object
      additionalProperties: false
      required: [children]
      properties:
        parent: {$ref: "#/components/schemas/ParentCluster"}
        children: {type: array, items: {$ref: "#/components/schemas/ChildCluster"}}
    ClusterRegistration:
      type: object
      additionalProperties: false
      required: [id, name, token, credential]
      properties:
        id: {type: string, description: That of the cluster that asks}
        name: {type: string, description: By which the parent is to call it}
        token: {type: string}
        credential: {type: string, description: SHA-256 in hex of the secret with which it calls from then on}
        labels: {type: object, additionalProperties: {type: string}}
    ClusterAdmission:
      type: object
      additionalProperties: false
      required: [id, name, masters]
      properties:
        id: {type: string}
        name: {type: string}
        masters: {type: array, items: {type: string}, description: "The parent's, as host:port"}
    ParentRequest:
      type: object
      additionalProperties: false
      required: [master, token]
      properties:
        master: {type: string, description: "One of the parent's, as host:port"}
        token: {type: string}
        name: {type: string, description: By which the parent is to call this cluster; its own where it is left out}
        labels: {type: object, additionalProperties: {type: string}, description: By which the parent chooses what this cluster runs}
    ParentCluster:
      type: object
      additionalProperties: false
      required: [id, name, as, joined_at, connected]
      properties:
        id: {type: string}
        name: {type: string}
        as: {type: string, description: What the parent calls this cluster}
        joined_at: {type: string, format: date-time}
        connected: {type: boolean}
        trouble: {type: string, description: Why it is not connected}
    ChildCluster:
      type: object
      additionalProperties: false
      required: [id, name, joined_at, connected, summary]
      properties:
        id: {type: string}
        name: {type: string}
        joined_at: {type: string, format: date-time}
        labels: {type: object, additionalProperties: {type: string}}
        connected: {type: boolean}
        as_of: {type: string, format: date-time, description: "Until when the summary was live, where the cluster is not connected"}
        summary: {$ref: "#/components/schemas/ClusterSummary"}
    ClusterPatch:
      type: object
      additionalProperties: false
      properties:
        labels: {type: object, additionalProperties: {type: [string, "null"]}}
    ClusterRevision:
      type: object
      additionalProperties: false
      required: [epoch, number]
      properties:
        epoch: {type: integer}
        number: {type: integer}
    ClusterApp:
      type: object
      additionalProperties: false
      required: [app]
      properties:
        app: {$ref: "#/components/schemas/App"}
        files:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [kind, name, content]
            properties:
              kind: {enum: [secret, config]}
              name: {type: string}
              content: {type: string, contentEncoding: base64}
        selector: {type: object, additionalProperties: {type: string}, description: "Labels that a child must have; `name` is its name. Left out: all children"}
        removed: {type: boolean, description: Set by the masters}
        revision: {$ref: "#/components/schemas/ClusterRevision"}
        by: {type: string, description: Set by the masters}
        created_at: {type: string, format: date-time, description: Set by the masters}
    ClusterAppStatus:
      type: object
      additionalProperties: false
      required: [name, selector, revision, by, created_at, clusters]
      properties:
        name: {type: string}
        selector: {type: [object, "null"], additionalProperties: {type: string}}
        revision: {$ref: "#/components/schemas/ClusterRevision"}
        by: {type: string}
        created_at: {type: string, format: date-time}
        clusters:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [cluster, current]
            properties:
              cluster: {type: string}
              current: {type: boolean, description: It has the newest revision}
              state: {type: string, description: Of the app there}
              reason: {type: string, description: Why it is not as wanted}
    ClusterSummary:
      type: object
      additionalProperties: false
      properties:
        version: {type: string}
        type: {$ref: "#/components/schemas/ClusterType"}
        nodes:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [name, role, status]
            properties:
              name: {type: string}
              role: {$ref: "#/components/schemas/Role"}
              status: {$ref: "#/components/schemas/NodeStatus"}
        apps:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [name, state]
            properties:
              name: {type: string}
              state: {type: string}
              reason: {type: string, description: Why it is not as wanted}
              own: {type: boolean, description: Its wanted revision is not from the parent}
        parent_apps: {type: object, description: "The newest revisions that the parent has given to the cluster, by the app's name", additionalProperties: {$ref: "#/components/schemas/ClusterRevision"}}
        alerts:
          type: array
          description: The ten worst
          items:
            type: object
            additionalProperties: false
            required: [severity, message, raised_at]
            properties:
              severity: {enum: [info, warning, error]}
              node: {type: string}
              message: {type: string}
              raised_at: {type: string, format: date-time}
        alert_count: {type: integer}
    Rights:
      type: object
      additionalProperties: false
      required: [role]
      properties:
        role: {enum: [metrics, viewer, operator, admin]}
        apps: {type: array, items: {type: string}, description: "To which the role is limited; left out for all"}
        exec: {type: boolean, description: "An operator may run commands in containers"}
    User:
      type: object
      additionalProperties: false
      required: [name, rights, has_password, created_at]
      properties:
        name: {type: string}
        rights: {$ref: "#/components/schemas/Rights"}
        has_password: {type: boolean}
        created_at: {type: string, format: date-time}
    UserRequest:
      type: object
      additionalProperties: false
      required: [name, rights]
      properties:
        name: {type: string}
        rights: {$ref: "#/components/schemas/Rights"}
    UserPatch:
      type: object
      additionalProperties: false
      properties:
        rights: {$ref: "#/components/schemas/Rights"}
        password: {type: string, description: "8 characters or more; empty for none"}
    KeyRequest:
      type: object
      additionalProperties: false
      required: [name]
      properties:
        name: {type: string, description: "Without rights, that of the user whose key it is"}
        rights: {$ref: "#/components/schemas/Rights"}
        ttl: {type: string, description: "A year where it is left out, never for 0s"}
        description: {type: string, maxLength: 200}
    Key:
      type: object
      additionalProperties: false
      required: [id, name, rights, of_user, created_at]
      properties:
        id: {type: string}
        name: {type: string}
        rights: {$ref: "#/components/schemas/Rights"}
        of_user: {type: boolean}
        created_at: {type: string, format: date-time}
        expires_at: {type: string, format: date-time}
        last_used: {type: string, format: date-time}
        description: {type: string}
        token: {type: string}
    SignInRequest:
      type: object
      additionalProperties: false
      required: [name, password]
      properties:
        name: {type: string}
        password: {type: string}
    Session:
      type: object
      additionalProperties: false
      required: [user, token, expires_at]
      properties:
        user: {$ref: "#/components/schemas/User"}
        token: {type: string}
        expires_at: {type: string, format: date-time}
    ConsoleSignIn:
      type: object
      additionalProperties: false
      description: One of a token, a name with its password, and a ticket
      properties:
        token: {type: string}
        name: {type: string}
        password: {type: string}
        ticket: {type: string, description: Of a ConsoleSession at another master}
    ConsoleSession:
      type: object
      additionalProperties: false
      required: [user, role, apps, actions, now, cluster, node, masters, upload_limit]
      properties:
        user: {type: string}
        role: {enum: [metrics, viewer, operator, admin]}
        apps: {type: array, items: {type: string}, description: To which the actions are limited; none is all}
        actions: {type: array, items: {type: string}, description: "Such as apps:write"}
        expires_at: {type: string, format: date-time, description: "Absent without a cookie, as through `piccolo ui`"}
        ticket:
          type: string
          description: |
            A browser sends a cookie to one host only. For 3 minutes this ticket gets one of the same session at another
            master, so a page asks for a new one every minute. When its master is lost, it finds one of `masters` whose
            /healthz answers, and goes to its /ui/ with the ticket in the URL's fragment. The page there removes the
            ticket from the URL and posts it. Absent without a cookie.
        proof: {type: string, description: "The cookie counts only with this in the header Piccolo-Proof, or in the parameter proof of a GET"}
        now: {type: string, format: date-time, description: "The master's time, by which all others are to be read"}
        cluster: {type: string, description: Its name}
        node: {type: string, description: The name of the one that answers}
        masters: {type: array, items: {type: string}, description: "As https://host:port, those that are lost last"}
        upload_limit: {type: integer, description: Bytes of a request to /api/v1/console/deploy}
    UploadDeployment:
      type: object
      additionalProperties: false
      required: [app, notes, deployment]
      properties:
        app: {type: string, description: Its name}
        notes: {type: array, items: {type: string}, description: "What the files say that is different here; of a dry run also the secrets and configs that would change"}
        deployment: {$ref: "#/components/schemas/Deployment"}
    AuditEntry:
      type: object
      additionalProperties: false
      required: [at, principal, action, resource, outcome]
      properties:
        sequence: {type: integer, description: "Left out for an entry of a piccolo of format 0"}
        at: {type: string, format: date-time}
        principal: {type: string}
        user: {type: string}
        from: {type: string}
        action: {type: string, description: "The right that was needed"}
        operation: {type: string}
        resource: {type: string}
        app: {type: string}
        outcome: {type: string, description: "ok, or the kind of the error"}
        previous: {type: string, description: "The hash of the entry before"}
        hash: {type: string, description: "SHA-256 of the entry's JSON without it"}
    AuditVerdict:
      type: object
      additionalProperties: false
      required: [first, last, hash, problems]
      properties:
        first: {type: integer}
        last: {type: integer}
        hash: {type: string}
        problems: {type: array, items: {type: string}}
    Acknowledgement:
      type: object
      additionalProperties: false
      required: [stands]
      properties:
        stands: {type: boolean}
    AlertConfig:
      type: object
      additionalProperties: false
      properties:
        revision: {type: integer, description: "A change that names one is refused if there is a newer one"}
        channels: {type: array, items: {$ref: "#/components/schemas/AlertChannel"}}
        rules: {type: array, items: {$ref: "#/components/schemas/AlertRule"}}
        routes: {type: array, items: {$ref: "#/components/schemas/AlertRoute"}}
        gather: {$ref: "#/components/schemas/Duration"}
        heartbeat: {$ref: "#/components/schemas/AlertHeartbeat"}
    AlertChannel:
      type: object
      additionalProperties: false
      required: [name, type]
      properties:
        name: {type: string}
        type: {enum: [email, webhook, ntfy, telegram, slack, mattermost, discord, matrix, gotify]}
        url: {type: string}
        secret: {type: string}
        ca: {type: string}
        from: {type: string}
        to: {type: array, items: {type: string}}
    AlertRule:
      type: object
      additionalProperties: false
      required: [name, when]
      properties:
        name: {type: string}
        when: {type: string}
        for: {$ref: "#/components/schemas/Duration"}
        clear: {type: string}
        severity: {enum: [info, warning, error]}
        message: {type: string}
        labels: {type: object, additionalProperties: {type: string}}
    AlertRoute:
      type: object
      additionalProperties: false
      required: [channels]
      properties:
        channels: {type: array, items: {type: string}}
        severity: {enum: [info, warning, error]}
        apps: {type: array, items: {type: string}}
        labels: {type: object, additionalProperties: {type: string}}
        repeat: {$ref: "#/components/schemas/Duration"}
        escalate: {type: object, additionalProperties: false, required: [after, channels], properties: {after: {$ref: "#/components/schemas/Duration"}, channels: {type: array, items: {type: string}}}}
    AlertHeartbeat:
      type: object
      additionalProperties: false
      properties:
        url: {type: string}
        secret: {type: string}
        every: {$ref: "#/components/schemas/Duration"}
    ChannelTest:
      type: object
      additionalProperties: false
      required: [channel, answer]
      properties:
        channel: {type: string}
        answer: {type: string}
    SilenceRequest:
      type: object
      additionalProperties: false
      required: [for]
      properties:
        app: {type: string}
        node: {type: string}
        kind: {type: string}
        for: {$ref: "#/components/schemas/Duration"}
        comment: {type: string}
    Silence:
      type: object
      additionalProperties: false
      required: [id, by]
      properties:
        id: {type: string}
        app: {type: string}
        node: {type: string}
        node_name: {type: string}
        kind: {type: string}
        alert: {type: string, description: "The id of the alert that it acknowledges, with which it ends"}
        until: {type: string, format: date-time}
        by: {type: string}
        comment: {type: string}
    Upgrade:
      type: object
      additionalProperties: false
      required: [id, version, state, steps, gate, voters, by, started_at]
      properties:
        id: {type: string, description: Empty in a dry run}
        version: {type: string}
        built: {type: string, format: date-time}
        key: {type: string, description: The id of the key that has signed the release}
        back: {type: boolean, description: The boards return from this version}
        state: {enum: [Running, Paused, Stopped, Done]}
        message: {type: string, description: "Why it has stopped, or what it waits for"}
        steps: {type: array, items: {$ref: "#/components/schemas/UpgradeStep"}}
        tarballs: {type: object, description: By processor, additionalProperties: {$ref: "#/components/schemas/UpgradeTarball"}}
        gate: {$ref: "#/components/schemas/UpgradeGate"}
        voters: {type: integer, description: No step begins while fewer masters vote}
        epoch: {type: integer, description: "It pauses when the cluster has another, as after a restore"}
        new_store: {type: boolean, description: "The release has another etcd: once all masters run it, only a backup leads back"}
        by: {type: string}
        started_at: {type: string, format: date-time}
        ended_at: {type: string, format: date-time}
    UpgradeStep:
      type: object
      additionalProperties: false
      required: [node, name, role, from, to, state]
      properties:
        node: {type: string}
        name: {type: string}
        role: {enum: [master, sub]}
        arch: {type: string}
        from: {type: string}
        to: {type: string}
        restarts: {type: array, description: Its exclusive instances, items: {type: string}}
        state: {enum: [Waiting, Fetching, Prepared, Installing, Done, Failed, Skipped]}
        message: {type: string}
        attempt: {type: integer}
        started_at: {type: string, format: date-time}
        ended_at: {type: string, format: date-time}
    UpgradeTarball:
      type: object
      additionalProperties: false
      required: [digest, size, unpacked_size]
      properties:
        digest: {type: string}
        size: {type: integer}
        unpacked_size: {type: integer}
    UpgradeGate:
      type: object
      additionalProperties: false
      properties:
        watch: {type: string, description: "How long a board must be well with the new program; 1m where it is absent"}
        timeout: {type: string, description: "How long it may take to become well; 2m where it is absent"}
    UpgradeRequest:
      type: object
      additionalProperties: false
      required: [manifest, signature]
      properties:
        manifest: {type: string, description: RELEASE.json in base64}
        signature: {type: string, description: RELEASE.json.minisig in base64}
        gate: {$ref: "#/components/schemas/UpgradeGate"}
        except: {type: array, description: Names of boards that are left out, items: {type: string}}
    ReleaseKey:
      type: object
      additionalProperties: false
      required: [id, key]
      properties:
        id: {type: string}
        key: {type: string}
        built_in: {type: boolean, description: It is part of the answering master's program}
    TrustRequest:
      type: object
      additionalProperties: false
      required: [key]
      properties:
        key: {type: string, description: A public key of minisign}
    Scores:
      type: object
      additionalProperties: false
      required: [cluster, nodes, apps]
      properties:
        cluster: {$ref: "#/components/schemas/Score"}
        nodes: {type: array, items: {$ref: "#/components/schemas/Score"}}
        apps: {type: array, items: {$ref: "#/components/schemas/Score"}}
    Score:
      type: object
      additionalProperties: false
      required: [name, score, parts]
      properties:
        name: {type: string}
        score: {type: integer, minimum: 0, maximum: 100}
        parts: {type: array, items: {type: object, additionalProperties: false, required: [points, reason], properties: {points: {type: integer}, reason: {type: string}}}}
    UsageHistory:
      type: object
      additionalProperties: false
      required: [node, name, from, step_seconds, figures]
      properties:
        node: {type: string}
        name: {type: string}
        from: {type: string, format: date-time}
        step_seconds: {type: integer}
        figures: {type: object, description: "cpu_percent, load1, memory_used (MiB), disk_used_percent, temperature, and in bytes a second network_received, network_sent, disk_written; null where the node was not heard", additionalProperties: {type: array, items: {type: [number, "null"]}}}
    ScrapeTarget:
      type: object
      additionalProperties: false
      required: [targets, labels]
      properties:
        targets: {type: array, items: {type: string}}
        labels: {type: object, additionalProperties: {type: string}}
    LogTarget:
      type: object
      additionalProperties: false
      required: [to]
      properties:
        to: {enum: [loki, syslog, file, none]}
        url: {type: string}
        secret: {type: string}
        ca: {type: string}
    MetricsEndpoint:
      type: object
      additionalProperties: false
      required: [port, path]
      properties:
        port: {type: integer}
        path: {type: string}
    AdminToken:
      type: object
      additionalProperties: false
      required: [id, user, created_at]
      properties:
        id: {type: string}
        user: {type: string}
        created_at: {type: string, format: date-time}
        expires_at: {type: string, format: date-time, description: Left out where it does not expire}
        description: {type: string}
    AdminTokenRequest:
      type: object
      additionalProperties: false
      properties:
        user: {type: string, description: admin where it is empty}
        ttl: {$ref: "#/components/schemas/Duration"}
        description: {type: string, maxLength: 200}
    AdminTokenCreated:
      type: object
      additionalProperties: false
      required: [id, user, created_at, token]
      properties:
        id: {type: string}
        user: {type: string}
        created_at: {type: string, format: date-time}
        expires_at: {type: string, format: date-time, description: Left out where it does not expire}
        description: {type: string}
        token: {type: string}
    Registration:
      type: object
      description: piccolo.v1.NodeRegistrationRequest
      additionalProperties: false
      required: [node_id, hostname, ip_address, role, credentials]
      properties:
        node_id: {type: string, description: Must be the id of the key in the request}
        hostname: {type: string}
        ip_address: {type: string}
        role: {$ref: "#/components/schemas/Role"}
        resources: {type: object, additionalProperties: false, properties: {cpu: {type: integer}, memory: {type: integer}, disk: {type: integer}}, description: As in a Node}
        credentials:
          type: object
          additionalProperties: false
          properties:
            token: {type: string, description: The join token; empty for a node that comes back}
            csr: {type: string, contentEncoding: base64, description: The certificate request in DER}
            proof: {type: string, contentEncoding: base64, description: "The key's signature over what binds this TLS connection; needed for a key that the cluster knows"}
        name: {type: string}
        platform: {type: object, additionalProperties: false, properties: {os: {type: string}, arch: {type: string}, variant: {type: string}, kernel: {type: string}, model: {type: string}}, description: As in a Node}
        labels: {$ref: "#/components/schemas/Labels"}
        version: {type: string}
        machine_id: {type: string}
        gossip_port: {type: integer}
        api_port: {type: integer}
        time: {type: string, format: date-time}
        readiness: {type: array, items: {type: object}}
        serial: {type: string, description: This and macs are what a board is expected by}
        macs: {type: array, items: {type: string}}
    Admission:
      type: object
      description: piccolo.v1.NodeRegistrationResponse
      additionalProperties: false
      required: [node_id, status, name]
      properties:
        node_id: {type: string}
        status: {$ref: "#/components/schemas/NodeStatus"}
        message: {type: string}
        name: {type: string}
        certificate: {type: string, contentEncoding: base64, description: PEM; empty while the node is pending}
        ca: {type: string, contentEncoding: base64, description: PEM}
        keyring: {type: object}
        view: {type: object}
        plan: {type: object}
        retry_after: {type: string, description: While the node is pending}
        master_time: {type: string, format: date-time}
