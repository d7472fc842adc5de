// Command apidiff fails if the Go API (docs/api.md) has lost a declaration of the last release, or changed one.
//
// It lists the API, one declaration a line, and looks for every line of released.txt in that list. With -print, it
// prints the list instead. Run it from the module root.
package main
