// Probe is the program in the containers of `make test-compose`. It reports what a process can observe, as lines of the
// form NAME=VALUE. The last argument that is a mode selects it:
//
//	serve          run as a service, and answer requests on port $PORT and on a local socket
//	ask REQUEST    send a request to the service in this container: facts, write or crash
//	once           print the facts, and exit with code 7
//	job            record a run in /m/job
//	database       start slowly, and then answer on port $PORT and on the local socket
//	client ADDRESS record whether that database is ready at the start and during the stop
//	dns ADDRESS    answer for the names that end in .test
package main
