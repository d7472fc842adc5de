package compose

import (
	"strconv"

	"piccolo.io/piccolo/node/workload"
)

// ExportForDocker is like Export, but omits what only a cluster understands, and prefers the spellings that older
// releases of Docker Compose accept. builds has the build contexts, by service.
func ExportForDocker(app workload.App, builds map[string]string) (string, error) {
	sections := describe(app)
	for _, section := range sections {
		removeExtensions(section)
		if services, ok := section["services"].(doc); ok {
			for _, s := range app.Services {
				describeForDocker(s, builds[s.Name], services[s.Name].(doc))
			}
		}
	}
	return render(sections)
}

// describeForDocker changes the description d of a service.
func describeForDocker(s workload.Service, build string, d doc) {
	deploy := d["deploy"].(doc)
	d["deploy"] = doc{"replicas": deploy["replicas"], "resources": deploy["resources"]}
	d["build"] = build
	d["network_mode"] = s.Spec.NetworkMode
	if r := s.Spec.Restart; r.Policy == workload.RestartOnFailure && r.MaxAttempts > 0 {
		d["restart"] = "on-failure:" + strconv.Itoa(r.MaxAttempts)
	}
	devices := mapped(s.Spec.Devices, func(d workload.Device) any {
		return d.Source + ":" + d.Target + ":" + d.Permissions
	})
	d["devices"] = append(devices, mapped(s.Spec.CDI, describeCDI)...)
}

// removeExtensions deletes x-piccolo from every level of a description.
func removeExtensions(value any) {
	switch value := value.(type) {
	case *doc:
		removeExtensions(*value)
	case doc:
		delete(value, extension)
		for _, child := range value {
			removeExtensions(child)
		}
	case []any:
		for _, item := range value {
			removeExtensions(item)
		}
	}
}
