package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// writeAs sends one record with the credentials that logins.py passes as JSON.
func writeAs(described string) error {
	var login struct{ Address, Topic, Value, Authority, Keystore, Mechanism, User, Secret string }
	if err := json.Unmarshal([]byte(described), &login); err != nil {
		return err
	}
	authority, err := os.ReadFile(login.Authority)
	if err != nil {
		return err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	if login.Keystore != "" {
		// Present the certificate regardless of which CAs the server accepts.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			own, err := tls.LoadX509KeyPair(login.Keystore, login.Keystore)
			return &own, err
		}
	}
	options := []kgo.Opt{kgo.SeedBrokers(login.Address), kgo.DialTLSConfig(config)}
	if mechanism, known := map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: login.User, Pass: login.Secret}.AsMechanism(),
		"SCRAM-SHA-256": scram.Auth{User: login.User, Pass: login.Secret}.AsSha256Mechanism(),
		"SCRAM-SHA-512": scram.Auth{User: login.User, Pass: login.Secret}.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: login.Secret}.AsMechanism(),
	}[login.Mechanism]; known {
		options = append(options, kgo.SASL(mechanism))
	}
	producer := client(options...)
	defer producer.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := producer.Ping(ctx); err != nil {
		return err
	}
	return producer.ProduceSync(ctx, &kgo.Record{Topic: login.Topic, Value: []byte(login.Value)}).FirstErr()
}
