// Package card prepares the boot partition of a card, so that its board joins a cluster by
// itself.
//
// [Inspect] finds out how the card's system can be made to run a script, [Card.Plan] checks
// the rest, and only [Plan.Write] changes the card. What happens on the board is in
// firstboot.sh. It uses only commands that people use too, so the release on the card need
// not be that of this program.
package card
