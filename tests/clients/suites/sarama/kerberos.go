package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/IBM/sarama"
)

// listWithKerberos logs in with a keytab, and prints the topics that the principal may see.
func listWithKerberos(address, principal, keytab string) error {
	config := settings()
	config.Metadata.Retry.Max = 0
	config.Net.SASL.Enable = true
	config.Net.SASL.Mechanism = sarama.SASLTypeGSSAPI
	user, realm, _ := strings.Cut(principal, "@")
	config.Net.SASL.GSSAPI = sarama.GSSAPIConfig{
		AuthType:           sarama.KRB5_KEYTAB_AUTH,
		KeyTabPath:         keytab,
		KerberosConfigPath: os.Getenv("KRB5_CONFIG"),
		ServiceName:        "kafka",
		Username:           user,
		Realm:              realm,
		DisablePAFXFAST:    true,
	}
	client, err := sarama.NewClient([]string{address}, config)
	if err != nil {
		return err
	}
	defer client.Close()
	topics, err := client.Topics()
	fmt.Println(topics)
	return err
}
