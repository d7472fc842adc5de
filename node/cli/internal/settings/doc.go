// Package settings resolves the global settings from flags, environment variables and the configuration file, in that
// order of precedence, and updates that file. Table lists the settings.
package settings
