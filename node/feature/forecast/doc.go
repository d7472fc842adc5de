// Package forecast tells users what the loss of a node or a site would do. It collects the facts for package loss, and
// provides the result to a command, the status, deploys, volumes, an alert and a metric.
package forecast
