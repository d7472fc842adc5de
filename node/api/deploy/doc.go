// Package deploy implements the steps from a Compose file to the API that `piccolo deploy` and the console share, and
// parses files uploaded by a browser.
//
// An upload is untrusted input on a master. It is parsed in a separate process that has an empty environment, has
// limits on memory and time, and opens only the uploaded files.
package deploy
