// Deserializes and serializes the records of generated.py, with Confluent's registry client and the
// Java libraries of Avro and Protobuf.

import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DiscardUnknownFieldsParser;
import com.google.protobuf.Duration;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.Int64Value;
import com.google.protobuf.Struct;
import com.google.protobuf.Timestamp;
import java.io.ByteArrayOutputStream;
import java.net.URI;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Base64;
import java.util.HexFormat;
import java.util.Scanner;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;

public class Echo {
    static final FileDescriptor[] IMPORTS = {
        Duration.getDescriptor().getFile(), Struct.getDescriptor().getFile(),
        Timestamp.getDescriptor().getFile(), Int64Value.getDescriptor().getFile()};

    public static void main(String[] arguments) throws Exception {
        var client = new CachedSchemaRegistryClient(arguments[0], 10);
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            String[] words = input.nextLine().split(" ");
            byte[] record = HexFormat.of().parseHex(words[2]);
            int id = ByteBuffer.wrap(record).getInt(1);
            // The first Protobuf message has the single index byte 0.
            int start = words[0].equals("avro") ? 5 : 6;
            byte[] payload = Arrays.copyOfRange(record, start, record.length);
            byte[] echoed = words[0].equals("avro")
                    ? avro((AvroSchema) client.getSchemaById(id), payload)
                    : protobuf(arguments[0] + "/schemas/ids/" + id + "/schema?format=serialized", payload);
            System.out.println(HexFormat.of().formatHex(record, 0, start) + HexFormat.of().formatHex(echoed));
        }
    }

    static byte[] avro(AvroSchema schema, byte[] payload) throws Exception {
        Object value = new GenericDatumReader<>(schema.rawSchema()).read(null, DecoderFactory.get().binaryDecoder(payload, null));
        var bytes = new ByteArrayOutputStream();
        new GenericDatumWriter<>(schema.rawSchema()).write(value, EncoderFactory.get().directBinaryEncoder(bytes, null));
        return bytes.toByteArray();
    }

    static byte[] protobuf(String url, byte[] payload) throws Exception {
        try (var response = URI.create(url).toURL().openStream()) {
            var source = FileDescriptorProto.parseFrom(Base64.getDecoder().decode(response.readAllBytes()));
            var type = FileDescriptor.buildFrom(source, IMPORTS).getMessageTypes().get(0);
            return DiscardUnknownFieldsParser.wrap(DynamicMessage.getDefaultInstance(type).getParserForType()).parseFrom(payload).toByteArray();
        }
    }
}
