package store

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
	"unsafe"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

const (
	// walSegmentBytes replaces etcd's 64 MB, which is large for an SD card: etcd preallocates two segments.
	walSegmentBytes = 8 << 20
	// mmapBytes is bbolt's initial mapping size. bbolt grows its file based on it, and etcd reads the whole file into
	// memory at startup. With etcd's 10 GB the file starts at 16 MB, all of which a restarted member holds in memory.
	mmapBytes = 256 << 10
	// snapshotEntries is the number of Raft entries after which the log is truncated. Startup loads all remaining
	// entries into memory at once, and an entry can be several megabytes.
	snapshotEntries = 250
	// catchUpEntries is the number of entries kept in memory for a briefly disconnected member.
	catchUpEntries = 200
	// batchInterval is how often the database commits: once per burst instead of ten times per second. This is safe
	// because the Raft log is synced before a write is acknowledged and is replayed after a crash.
	batchInterval = 2 * time.Second
	// electionTicks is etcd's minimum for a stable cluster.
	electionTicks = 5
	// probeInterval replaces etcd's 4 s. Each probe opens a TLS connection to every peer, only to log and count clock
	// drift and round-trip time.
	probeInterval = time.Hour
	// resyncPeriod replaces the 100 ms at which etcd looks for lagging watches. See Member.syncWatches.
	resyncPeriod = time.Second
	// peerReadTimeout replaces etcd's 5 s, which closes a follower's connection between two lease renewals,
	// so that each renewal costs a TLS handshake. A third of it is the keepalive interval of Raft's
	// streams. Elections do not use it.
	peerReadTimeout = 15 * time.Second
)

// etcdProbeInterval is an unexported etcd variable that has no configuration option.
//
//go:linkname etcdProbeInterval go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp.proberInterval
var etcdProbeInterval time.Duration

//go:linkname etcdResyncPeriod go.etcd.io/etcd/server/v3/storage/mvcc.watchResyncPeriod
var etcdResyncPeriod time.Duration

//go:linkname etcdSyncWatchers go.etcd.io/etcd/server/v3/storage/mvcc.(*watchableStore).syncWatchers
func etcdSyncWatchers(store unsafe.Pointer) int

// syncWatches sends lagging watches their missing events now, instead of after resyncPeriod. Every new watch lags.
func (m *Member) syncWatches() {
	m.tables.RLock()
	defer m.tables.RUnlock()
	if !m.closed && !m.stopping() {
		etcdSyncWatchers(reflect.ValueOf(m.etcd.Server.KV()).UnsafePointer())
	}
}

// tuneEtcd sets etcd's package-level variables. It runs once per process because they must not change while a member is
// running.
var tuneEtcd = sync.OnceFunc(func() {
	wal.SegmentSizeBytes = walSegmentBytes
	backend.InitialMmapSize = mmapBytes
	etcdProbeInterval = probeInterval
	etcdResyncPeriod = resyncPeriod
	rafthttp.ConnReadTimeout = peerReadTimeout
})

// etcdConfig expects valid options. joins maps the names of all members of the cluster to join to their addresses. It
// is nil if the member creates a new cluster or already has data.
func etcdConfig(o Options, joins map[string]string, lg *zap.Logger) *embed.Config {
	c := embed.NewConfig()
	c.Name = o.Name
	c.Dir = o.Dir
	c.ZapLoggerBuilder = embed.NewZapLoggerBuilder(lg)
	c.ListenPeerUrls = []url.URL{o.toURL(o.PeerListen)}
	c.AdvertisePeerUrls = []url.URL{o.toURL(o.PeerAdvertise)}
	// Clients are in this process.
	c.ListenClientUrls = nil
	c.AdvertiseClientUrls = nil
	c.InitialClusterToken = "piccolo"
	if len(o.InitialCluster) == 1 {
		// etcd derives the cluster ID from the token and the address. A cluster recreated at the same address must get
		// a different ID.
		c.InitialClusterToken = rand.Text()
	}
	members := o.InitialCluster
	if joins != nil {
		members = joins
		c.ClusterState = embed.ClusterStateFlagExisting
	}
	c.InitialCluster = initialCluster(o, members)
	c.MaxLearners = maxLearners
	c.PreVote = true // a returning member must not depose a healthy leader
	if !o.PeerTLS.empty() {
		c.PeerTLSInfo = o.PeerTLS.info(lg)
		c.TlsMinVersion = string(tlsutil.TLSVersion13)
	}
	c.TickMs = uint(o.Heartbeat.Milliseconds())
	c.ElectionMs = electionTicks * c.TickMs
	c.InitialElectionTickAdvance = false // see campaignAlone
	c.SnapshotCount = snapshotEntries
	c.SnapshotCatchUpEntries = catchUpEntries
	c.MaxSnapFiles = 2
	c.MaxWalFiles = 2
	c.BackendBatchInterval = batchInterval
	c.MaxTxnOps = 2*(MaxTxnOps+MaxExtraOps) + 1 // conditions count too: two per operation, plus the leader record
	c.MaxRequestBytes = MaxTxnBytes + MaxTxnBytes/2
	c.AutoCompactionRetention = "0" // see compact.go
	c.WarningApplyDuration = time.Second
	c.WarningUnaryRequestDuration = time.Second
	return c
}

func initialCluster(o Options, members map[string]string) string {
	pairs := make([]string, 0, len(members))
	for name, addr := range members {
		pairs = append(pairs, name+"="+o.peerURL(addr))
	}
	slices.Sort(pairs)
	return strings.Join(pairs, ",")
}

// info returns etcd's TLS configuration. The server requires a client certificate from the CA that contains
// AllowedHostnames. The client verifies ServerName instead of the address. etcd's check of the client's source address
// is disabled because it would send a DNS query for every name in the certificate.
func (t PeerTLS) info(lg *zap.Logger) transport.TLSInfo {
	return transport.TLSInfo{
		CertFile:            t.CertFile,
		KeyFile:             t.KeyFile,
		TrustedCAFile:       t.CAFile,
		ClientCertAuth:      true,
		AllowedHostnames:    []string{t.PeerName},
		ServerName:          t.PeerName,
		SkipClientSANVerify: true,
		MinVersion:          tls.VersionTLS13,
		Logger:              lg,
	}
}

// slogCore forwards etcd's warnings and errors to slog. (Existing zap and slog adapters convert the other way.)
type slogCore struct {
	zapcore.LevelEnabler
	log    *slog.Logger
	quiet  func() bool // reports whether the member is stopping, when errors are expected
	fields []zapcore.Field
}

// knownWarnings are suppressed because they concern deliberate settings or unused features.
var knownWarnings = map[string]bool{
	// There is no client port.
	"Running http and grpc server on single port. This is not recommended for production.": true,
	// Piccolo does not use etcd's authentication.
	"simple token is not cryptographically signed": true,
	// These checks fail until the first database commit (batchInterval), and etcd retries them.
	"Failed to detect schema version":  true,
	"failed to update storage version": true,
	"Failed to detect storage schema version. Please wait till wal snapshot before upgrading cluster.": true,
}

// With implements zapcore.Core.
func (c slogCore) With(fields []zapcore.Field) zapcore.Core {
	c.fields = slices.Concat(c.fields, fields)
	return c
}

// Check implements zapcore.Core.
func (c slogCore) Check(e zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.Enabled(e.Level) {
		return ce.AddCore(e, c)
	}
	return ce
}

// Write implements zapcore.Core.
func (c slogCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	if knownWarnings[e.Message] || c.quiet() {
		return nil
	}
	enc := zapcore.NewMapObjectEncoder()
	for _, f := range slices.Concat(c.fields, fields) {
		f.AddTo(enc)
	}
	level := slog.LevelWarn
	if e.Level >= zapcore.ErrorLevel {
		level = slog.LevelError
	}
	attrs := []slog.Attr{slog.String("part", "etcd")}
	for k, v := range enc.Fields {
		attrs = append(attrs, slog.Any(k, v))
	}
	c.log.LogAttrs(context.Background(), level, e.Message, attrs...)
	return nil
}

// Sync implements zapcore.Core.
func (c slogCore) Sync() error { return nil }

// deathHook makes zap's Fatal and Panic report the error and end the calling goroutine instead of the process.
type deathHook struct{ report func(error) }

// OnWrite implements zapcore.CheckWriteHook.
func (h deathHook) OnWrite(ce *zapcore.CheckedEntry, fields []zapcore.Field) {
	err := errors.New(ce.Message)
	for _, f := range fields {
		if cause, ok := f.Interface.(error); ok && f.Type == zapcore.ErrorType {
			err = fmt.Errorf("%s: %w", ce.Message, cause)
		}
	}
	h.report(err)
	runtime.Goexit()
}

// etcd warns every few seconds while a peer is unreachable. At most sameWarnings identical warnings are logged per
// sameWarningsSpan.
const (
	sameWarnings     = 10
	sameWarningsSpan = 10 * time.Minute
)

// newZap returns a logger for etcd. It sends warnings to log unless quiet returns true, and fatal errors to report.
func newZap(log *slog.Logger, quiet func() bool, report func(error)) *zap.Logger {
	hook := deathHook{report}
	warnings := slogCore{LevelEnabler: zapcore.WarnLevel, log: log, quiet: quiet}
	core := zapcore.NewSamplerWithOptions(warnings, sameWarningsSpan, sameWarnings, 0)
	return zap.New(core, zap.WithFatalHook(hook), zap.WithPanicHook(hook))
}
