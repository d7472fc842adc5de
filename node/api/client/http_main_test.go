package client_test

import (
	"testing"

	"piccolo.io/piccolo/store/storetest"
)

func TestMain(m *testing.M) { storetest.Main(m) }
