package store

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
	_ "unsafe" // for go:linkname

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

const (
	// walSegmentBytes: etcd sets aside two segments on disk; its own 64 MB are much for a card.
	walSegmentBytes = 8 << 20
	// mmapBytes: bbolt grows its file to the size of the first mapping and etcd
	// reads the whole file into memory at start. With etcd's 10 GB the file gets
	// 16 MB at once and a restarted member holds them all.
	mmapBytes = 256 << 10
	// snapshotEntries: after so many raft entries the log is cut; what is older
	// need not be replayed at start nor kept in memory. A start reads all that is left
	// at once, and an entry may have megabytes.
	snapshotEntries = 250
	// catchUpEntries stay in memory for a member that was away for a moment.
	catchUpEntries = 200
	// batchInterval: raft's log is on disk before a write is acknowledged; the
	// database only repeats it and may collect for a while. After a crash it is
	// caught up from the log. One commit per burst instead of ten per second.
	batchInterval = 2 * time.Second
	// electionTicks is etcd's minimum for a calm cluster.
	electionTicks = 5
	// probeInterval: etcd asks each other member every 4 s for its clock and the
	// round trip, only to log and count them, and makes a TLS connection each time.
	probeInterval = time.Hour
)

// etcdProbeInterval is etcd's own variable, which it has no option for.
//
//go:linkname etcdProbeInterval go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp.proberInterval
var etcdProbeInterval time.Duration

// tuneEtcd sets the things that etcd keeps in package variables. They must not
// change while a member runs, so it is done once for the process.
var tuneEtcd = sync.OnceFunc(func() {
	wal.SegmentSizeBytes = walSegmentBytes
	backend.InitialMmapSize = mmapBytes
	etcdProbeInterval = probeInterval
})

// etcdConfig expects valid options. joins are all members of the cluster that an
// empty directory joins, by name; nil: it founds one, or is not empty.
func etcdConfig(o Options, joins map[string]string, lg *zap.Logger) *embed.Config {
	c := embed.NewConfig()
	c.Name = o.Name
	c.Dir = o.Dir
	c.ZapLoggerBuilder = embed.NewZapLoggerBuilder(lg)
	c.ListenPeerUrls = []url.URL{o.toURL(o.PeerListen)}
	c.AdvertisePeerUrls = []url.URL{o.toURL(o.PeerAdvertise)}
	c.ListenClientUrls, c.AdvertiseClientUrls = nil, nil // clients are in this process
	c.InitialClusterToken = "piccolo"
	if len(o.InitialCluster) == 1 {
		// etcd makes the cluster's id of this and the address: a cluster that is
		// founded again in the same place must not be taken for the old one.
		c.InitialClusterToken = rand.Text()
	}
	members := o.InitialCluster
	if joins != nil {
		members, c.ClusterState = joins, embed.ClusterStateFlagExisting
	}
	c.InitialCluster = initialCluster(o, members)
	c.MaxLearners = maxLearners
	c.PreVote = true // a member that comes back does not unseat a leader that all others hear
	if !o.PeerTLS.empty() {
		c.PeerTLSInfo = o.PeerTLS.info(lg)
		c.TlsMinVersion = string(tlsutil.TLSVersion13)
	}
	c.TickMs = uint(o.Heartbeat.Milliseconds())
	c.ElectionMs = electionTicks * c.TickMs
	c.InitialElectionTickAdvance = false // see campaignAlone
	c.SnapshotCount = snapshotEntries
	c.SnapshotCatchUpEntries = catchUpEntries
	c.MaxSnapFiles, c.MaxWalFiles = 2, 2
	c.BackendBatchInterval = batchInterval
	c.MaxTxnOps = 2*(MaxTxnOps+MaxExtraOps) + 1 // conditions count too: two for an operation, and the leader's record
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

// info is how etcd is told to verify. Whoever listens demands a certificate of
// the CA and looks for AllowedHostnames in it; whoever dials looks for ServerName
// in the other's, instead of for the address. etcd's own check of the address that
// a client dials from would ask the network's name server for every name in the
// certificate: it is left out.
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

// slogCore hands etcd's log entries from warn upwards to slog. (The libraries
// that join zap and slog all go the other way.)
type slogCore struct {
	zapcore.LevelEnabler
	log    *slog.Logger
	quiet  func() bool // the member is stopping: what breaks now was meant to break
	fields []zapcore.Field
}

// knownWarnings are about what this room does on purpose, or does not use.
var knownWarnings = map[string]bool{
	"Running http and grpc server on single port. This is not recommended for production.": true, // there is no client port
	"simple token is not cryptographically signed":                                         true, // etcd's users are not used
	// Until the first commit of the database (batchInterval) it lacks what these look for; they look again.
	"Failed to detect schema version":  true,
	"failed to update storage version": true,
	"Failed to detect storage schema version. Please wait till wal snapshot before upgrading cluster.": true,
}

// With implements zapcore.Core.
func (c slogCore) With(fields []zapcore.Field) zapcore.Core {
	c.fields = append(c.fields[:len(c.fields):len(c.fields)], fields...)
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
	attrs := make([]slog.Attr, 0, len(enc.Fields)+1)
	attrs = append(attrs, slog.String("part", "etcd"))
	for k, v := range enc.Fields {
		attrs = append(attrs, slog.Any(k, v))
	}
	c.log.LogAttrs(context.Background(), level, e.Message, attrs...)
	return nil
}

// Sync implements zapcore.Core.
func (c slogCore) Sync() error { return nil }

// deathHook turns what etcd means to be the end of the process (zap's Fatal and
// Panic) into the end of the goroutine that met it, and reports the reason once.
type deathHook struct{ report func(error) }

// OnWrite implements zapcore.CheckWriteHook.
func (h deathHook) OnWrite(ce *zapcore.CheckedEntry, fields []zapcore.Field) {
	err := errors.New(ce.Message)
	for _, f := range fields {
		if cause, ok := f.Interface.(error); ok && f.Type == zapcore.ErrorType {
			err = etcdDeath{ce.Message, cause}
		}
	}
	h.report(err)
	runtime.Goexit()
}

// etcdDeath is a last word of etcd and its cause.
type etcdDeath struct {
	message string
	cause   error
}

func (e etcdDeath) Error() string { return e.message + ": " + e.cause.Error() }
func (e etcdDeath) Unwrap() error { return e.cause }

// While a peer is away etcd says so every few seconds, for as long as it takes:
// of the same warning only so many are kept in each span.
const (
	sameWarnings     = 10
	sameWarningsSpan = 10 * time.Minute
)

// newZap is etcd's logger: warnings to log until quiet, deaths to report.
func newZap(log *slog.Logger, quiet func() bool, report func(error)) *zap.Logger {
	hook := deathHook{report}
	core := zapcore.NewSamplerWithOptions(slogCore{LevelEnabler: zapcore.WarnLevel, log: log, quiet: quiet}, sameWarningsSpan, sameWarnings, 0)
	return zap.New(core, zap.WithFatalHook(hook), zap.WithPanicHook(hook))
}
