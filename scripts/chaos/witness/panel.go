package witness

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
)

// Panel has the witnesses of a run. The zero value is ready for use.
type Panel struct {
	witnesses sync.Map
}

// Of returns the witness of that name, and creates it if necessary.
func (p *Panel) Of(name string) *Witness {
	w, _ := p.witnesses.LoadOrStore(name, New(name))
	return w.(*Witness)
}

// Handler serves the writers in real containers. boardOf names the board that a request comes from.
func (p *Panel) Handler(boardOf func(*http.Request) string) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/{witness}/begin/{label}", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, p.Of(r.PathValue("witness")).Begin(r.PathValue("label"), boardOf(r)))
	})
	mux.HandleFunc("POST /{witness}/started/{writer}", func(w http.ResponseWriter, r *http.Request) {
		file, err := io.ReadAll(r.Body)
		if err != nil { // a part of the file would look like a loss
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		p.Of(r.PathValue("witness")).Started(r.PathValue("writer"), string(file))
	})
	mux.HandleFunc("/{witness}/acknowledge/{writer}/{number}", func(w http.ResponseWriter, r *http.Request) {
		number, err := strconv.Atoi(r.PathValue("number"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		p.Of(r.PathValue("witness")).Acknowledge(r.PathValue("writer"), number)
	})
	return mux
}
