// Package console has the web console: its files, which are in web/ and are served as they are written, and the
// cookie that keeps a browser signed in. What the pages ask is the REST API of package rest.
package console
