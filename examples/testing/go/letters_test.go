// Run with `go test`. MILENA_BIN names the binary, if it is not on PATH.
package letters

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

type milena struct {
	BootstrapServers string `json:"bootstrap_servers"`
	ControlURL       string `json:"control_url"`
}

// startMilena starts a broker that stops at the end of the test, and returns its addresses.
func startMilena(t *testing.T) (broker milena) {
	command := exec.Command(cmp.Or(os.Getenv("MILENA_BIN"), "milena"), "--ephemeral")
	command.Stderr = os.Stderr
	output, err := command.StdoutPipe()
	must(t, err)
	must(t, command.Start())
	t.Cleanup(func() { command.Process.Kill(); command.Wait() })
	must(t, json.NewDecoder(output).Decode(&broker))
	return broker
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestProducerReportsARejectedRecord(t *testing.T) {
	broker := startMilena(t)
	_, err := http.Post(broker.ControlURL+"/fail?request=Produce&error=INVALID_RECORD", "", nil)
	must(t, err)

	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(broker.BootstrapServers, ",")...),
		kgo.DefaultProduceTopic("letters"), kgo.AllowAutoTopicCreation())
	must(t, err)
	defer client.Close()

	if err := client.ProduceSync(t.Context(), kgo.StringRecord("first")).FirstErr(); !errors.Is(err, kerr.InvalidRecord) {
		t.Fatalf("got %v, want INVALID_RECORD", err)
	}
	must(t, client.ProduceSync(t.Context(), kgo.StringRecord("second")).FirstErr())
}
