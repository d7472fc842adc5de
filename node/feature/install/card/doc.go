// Package card prepares the boot partition of an SD card so that the board joins a cluster automatically.
//
// [Inspect] detects how to make the card's operating system run a script, [Card.Plan] performs the remaining checks,
// and only [Plan.Write] modifies the card. firstboot.sh runs on the board. It uses only public commands, so the release
// on the card may differ from the version of this binary.
package card
