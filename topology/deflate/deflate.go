package deflate

import (
	"bytes"
	"compress/flate"
	"fmt"
	"io"
	"sync"
)

// maxBytes limits the result of Expand. It is twice the limit of a stored record.
const maxBytes = 2 << 20

// dictionary lets short parts compress. It is part of format 3, and must never change.
const dictionary = `{"id":"","name":"","image":"","state":"exited","state":"running","health":"healthy","exit_code":0,"restarts":0,` +
	`"ports":[],"created_at":"20","started_at":"20","finished_at":"20","labels":{` +
	`"io.piccolo.app":"","io.piccolo.cluster":"","io.piccolo.definition":"","io.piccolo.hash":"",` +
	`"io.piccolo.instance":"","io.piccolo.network":"","io.piccolo.revision":"1","io.piccolo.service":"","io.piccolo.slot":"1",` +
	`"org.opencontainers.image."}},"command":["],"entrypoint":["],"env":{"ports":[{"host_port":80,"container_port":80,"protocol":"tcp"}],` +
	`"mounts":[{"type":"volume","source":"","target":"/var/lib/","read_only":true}],"limits":{"memory":"reservations":{"cpus":` +
	`"health":{"test":["CMD","interval":"30s","timeout":"5s","retries":3},"depends_on":[{"service":"","condition":"volumes":{"exclusive":true,` +
	`"restart":{"policy":"unless-stopped"},"image":"docker.io/library/:latest","image":"ghcr.io/","image":"localhost/` +
	`,{"id":"","app":"","service":"web","slot":"1","revision":1,"spec":{"image":"","networks":[{"name":"default","cluster":true}],` +
	`"restart":{"policy":"always"},"stop_grace":"10s"},"networks":{"default":{"number":1}},"host":2}`

// writers holds compressors, each of which takes almost 1 MB.
var writers = sync.Pool{New: func() any {
	w, _ := flate.NewWriterDict(nil, flate.DefaultCompression, []byte(dictionary)) // fails only for an invalid level
	return w
}}

// Parts returns one DEFLATE stream for each part, concatenated.
func Parts(parts [][]byte) []byte {
	var out bytes.Buffer
	w := writers.Get().(*flate.Writer)
	defer writers.Put(w)
	for _, part := range parts {
		w.Reset(&out)
		_, _ = w.Write(part) // a bytes.Buffer does not fail
		_ = w.Close()
	}
	return out.Bytes()
}

// Expand reverses Parts, and returns the parts joined.
func Expand(compressed []byte) ([]byte, error) {
	var out bytes.Buffer
	in := bytes.NewReader(compressed)
	dict := []byte(dictionary)
	r := flate.NewReader(in)
	for in.Len() > 0 {
		err := r.(flate.Resetter).Reset(in, dict)
		if err == nil {
			_, err = out.ReadFrom(io.LimitReader(r, int64(maxBytes+1-out.Len())))
		}
		if err != nil {
			return nil, fmt.Errorf("decompress: %w", err)
		}
		if out.Len() > maxBytes {
			return nil, fmt.Errorf("decompress: more than %d bytes", maxBytes)
		}
	}
	return out.Bytes(), nil
}
