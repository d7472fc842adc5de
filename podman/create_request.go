package podman

import (
	"net"
	"syscall"

	"github.com/opencontainers/runtime-spec/specs-go"
	"go.podman.io/common/libnetwork/types"
	"go.podman.io/image/v5/manifest"
)

// createRequest is the body of POST /containers/create: the fields of Podman's specgen.SpecGenerator that
// Piccolo sets. Package specgen itself needs gpgme and btrfs headers unless it is built with tags.
// TestCreateRequestMatchesPodman compares the two.
type createRequest struct {
	Image              string              `json:"image"`
	Annotations        map[string]string   `json:"annotations,omitempty"`
	ApparmorProfile    string              `json:"apparmor_profile,omitempty"`
	BaseHostsFile      string              `json:"base_hosts_file,omitempty"`
	CapAdd             []string            `json:"cap_add,omitempty"`
	CapDrop            []string            `json:"cap_drop,omitempty"`
	Command            []string            `json:"command,omitempty"`
	CreateWorkingDir   *bool               `json:"create_working_dir,omitempty"`
	DNSOptions         []string            `json:"dns_option,omitempty"`
	DNSSearch          []string            `json:"dns_search,omitempty"`
	DNSServers         []net.IP            `json:"dns_server,omitempty"`
	Devices            []specs.LinuxDevice `json:"devices,omitempty"`
	Entrypoint         []string            `json:"entrypoint,omitempty"`
	Env                map[string]string   `json:"env,omitempty"`
	Expose             map[uint16]string   `json:"expose,omitempty"`
	Groups             []string            `json:"groups,omitempty"`
	Hostname           string              `json:"hostname,omitempty"`
	HostAdd            []string            `json:"hostadd,omitempty"`
	ImageVolumeMode    string              `json:"image_volume_mode,omitempty"`
	Init               *bool               `json:"init,omitempty"`
	IpcNS              namespace           `json:"ipcns"`
	LabelNested        *bool               `json:"label_nested,omitempty"`
	Labels             map[string]string   `json:"labels,omitempty"`
	LogConfiguration   *logConfig          `json:"log_configuration,omitempty"`
	Mask               []string            `json:"mask,omitempty"`
	Mounts             []specs.Mount       `json:"mounts,omitempty"`
	Name               string              `json:"name,omitempty"`
	NetNS              namespace           `json:"netns"`
	Networks           map[string]types.PerNetworkOptions
	NoNewPrivileges    *bool                 `json:"no_new_privileges,omitempty"`
	OOMScoreAdj        *int                  `json:"oom_score_adj,omitempty"`
	PidNS              namespace             `json:"pidns"`
	PortMappings       []types.PortMapping   `json:"portmappings,omitempty"`
	Privileged         *bool                 `json:"privileged,omitempty"`
	ProcOpts           []string              `json:"procfs_opts,omitempty"`
	RawImageName       string                `json:"raw_image_name,omitempty"`
	ReadOnlyFilesystem *bool                 `json:"read_only_filesystem,omitempty"`
	ReadWriteTmpfs     *bool                 `json:"read_write_tmpfs,omitempty"`
	ResourceLimits     *specs.LinuxResources `json:"resource_limits,omitempty"`
	RestartPolicy      string                `json:"restart_policy,omitempty"`
	Rlimits            []specs.POSIXRlimit   `json:"r_limits,omitempty"`
	SeccompProfilePath string                `json:"seccomp_profile_path,omitempty"`
	SelinuxOpts        []string              `json:"selinux_opts,omitempty"`
	ShmSize            *int64                `json:"shm_size,omitempty"`
	Stdin              *bool                 `json:"stdin,omitempty"`
	StopSignal         *syscall.Signal       `json:"stop_signal,omitempty"`
	StopTimeout        *uint                 `json:"stop_timeout,omitempty"`
	Sysctl             map[string]string     `json:"sysctl,omitempty"`
	Terminal           *bool                 `json:"terminal,omitempty"`
	Umask              string                `json:"umask,omitempty"`
	Unmask             []string              `json:"unmask,omitempty"`
	UnsetEnv           []string              `json:"unsetenv,omitempty"`
	User               string                `json:"user,omitempty"`
	Volumes            []*namedVolume        `json:"volumes,omitempty"`
	WorkDir            string                `json:"work_dir,omitempty"`

	HealthConfig         *manifest.Schema2HealthConfig `json:"healthconfig,omitempty"`
	HealthLogDestination string                        `json:"healthLogDestination"`
	HealthMaxLogCount    uint                          `json:"healthMaxLogCount"`
	HealthMaxLogSize     uint                          `json:"healthMaxLogSize"`
}

// newCreateRequest sets the health log to Podman's defaults. Podman 5 reads zero as "unlimited".
func newCreateRequest(image string) *createRequest {
	return &createRequest{Image: image, HealthLogDestination: "local", HealthMaxLogCount: 5, HealthMaxLogSize: 500}
}

type namespace struct {
	NSMode string `json:"nsmode,omitempty"`
	Value  string `json:"value,omitempty"`
}

type logConfig struct {
	Driver  string            `json:"driver,omitempty"`
	Path    string            `json:"path,omitempty"`
	Size    int64             `json:"size,omitempty"`
	Options map[string]string `json:"options,omitempty"`
}

type namedVolume struct {
	Name        string
	Dest        string
	Options     []string
	IsAnonymous bool
	SubPath     string
}
