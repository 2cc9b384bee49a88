"""Sends one record with librdkafka or kafka-python, using the credentials that logins.py passes as JSON."""
import json
import sys
import time


def librdkafka(address, topic, value, authority, keystore=None, mechanism=None, user=None, secret=None):
    from confluent_kafka import Producer
    outcomes = []
    settings = {"bootstrap.servers": address, "security.protocol": "SASL_SSL" if mechanism else "SSL", "ssl.ca.location": authority,
                "ssl.key.location": keystore, "ssl.certificate.location": keystore, "sasl.mechanism": mechanism, "error_cb": outcomes.append}
    if mechanism == "OAUTHBEARER":
        settings["oauth_cb"] = lambda _: (secret, time.time() + 60)
    else:
        settings |= {"sasl.username": user, "sasl.password": secret}
    producer = Producer({key: value for key, value in settings.items() if value})
    producer.produce(topic, value, on_delivery=lambda error, _: outcomes.append(error))
    while not outcomes:
        producer.poll(0.05)
    sys.exit(outcomes[0])


def kafka_python(address, topic, value, authority, keystore=None, mechanism=None, user=None, secret=None):
    from kafka import KafkaProducer
    from kafka.net.sasl.oauth import AbstractTokenProvider

    class Tokens(AbstractTokenProvider):
        def token(self):
            return secret

    producer = KafkaProducer(bootstrap_servers=address, security_protocol="SASL_SSL" if mechanism else "SSL", ssl_cafile=authority,
                             ssl_certfile=keystore, ssl_keyfile=keystore, sasl_mechanism=mechanism, sasl_plain_username=user,
                             sasl_plain_password=secret, sasl_oauth_token_provider=Tokens(), bootstrap_timeout_ms=3000)
    producer.send(topic, value.encode()).get(30)
    producer.close()


{"librdkafka": librdkafka, "kafka-python": kafka_python}[sys.argv[1]](**json.loads(sys.argv[2]))
