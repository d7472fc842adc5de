// Command clockstep shifts the wall clock of one running process. It implements `lab clock`.
//
//	clockstep PID OFFSET     OFFSET is relative to the machine's clock: -1h, 87600h, 0
package main
