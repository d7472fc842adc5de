// Package envfile splits an env file into its statements, so that some can be dropped or replaced while the others keep
// their exact text. It follows the syntax of compose-go's parser. It expands no variable, because an expansion can grow
// without bounds, so a master may use it on a user's file.
package envfile
