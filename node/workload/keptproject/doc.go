// Package keptproject defines the [Project] that masters keep with an app's revision: the text files that it was
// deployed from.
package keptproject
