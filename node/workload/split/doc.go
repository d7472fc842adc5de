// Package split divides plans and reports into a plain rest and parts to compress. Joined, the parts are a JSON object
// that restores the value when it is decoded into the rest.
//
// No part holds the variables or labels of two apps: see package deflate for the reason. The features' sections of a
// plan may hold credentials, and are never compressed.
package split
