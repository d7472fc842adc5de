// Package console serves the web console. It provides the static files in web/, which have no build step, and the
// session cookie that keeps a browser signed in. The pages call the REST API of package rest.
package console
