// Package long tests the script run, which runs and resumes the steps of `make test-long`.
package long
