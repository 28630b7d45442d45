import com.google.common.util.concurrent.FutureCallback;
import com.google.common.util.concurrent.Futures;
import io.grpc.CallOptions;
import io.grpc.ManagedChannel;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.netty.NettyChannelBuilder;
import io.grpc.stub.ClientCalls;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.util.Base64;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;

/** The driver of grpc-java, with Netty. __init__.py describes the commands. */
public class Driver {
  static final Map<String, Future<byte[]>> calls = new ConcurrentHashMap<>();
  static ManagedChannel channel;

  public static void main(String[] unused) throws IOException {
    var lines = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = lines.readLine()) != null; ) {
      String[] words = line.split(" ");
      for (int i = 1; i < words.length; i++) {
        switch (words[0]) {
          case "connect" -> connect(words[i]);
          case "start" -> start(words[i].split(",", 3));
          case "cancel" -> cancel(calls.get(words[i]));
        }
      }
    }
  }

  static void connect(String address) {
    if (channel != null) channel.shutdownNow();
    channel = NettyChannelBuilder.forTarget(address).usePlaintext().build();
  }

  static void start(String[] fields) {
    var method =
        MethodDescriptor.newBuilder(new RawMarshaller(), new RawMarshaller())
            .setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName(fields[1].substring(1))
            .build();
    byte[] request = Base64.getDecoder().decode(fields[2]);
    var call = ClientCalls.futureUnaryCall(channel.newCall(method, CallOptions.DEFAULT), request);
    calls.put(fields[0], call);
    Futures.addCallback(call, new Reporter(fields[0]), Runnable::run);
  }

  static void cancel(Future<byte[]> call) {
    if (call != null) call.cancel(true);
  }

  record Reporter(String id) implements FutureCallback<byte[]> {
    public void onSuccess(byte[] response) {
      report(Status.OK, response);
    }

    public void onFailure(Throwable error) {
      boolean isCancelled = error instanceof CancellationException;
      Status status = isCancelled ? Status.CANCELLED : Status.fromThrowable(error);
      report(status, status.toString().getBytes());
    }

    void report(Status status, byte[] result) {
      calls.remove(id);
      String encoded = Base64.getEncoder().encodeToString(result);
      System.out.println(id + " " + status.getCode().value() + " " + encoded);
    }
  }

  /** Passes on messages that are already encoded. */
  static class RawMarshaller implements MethodDescriptor.Marshaller<byte[]> {
    public InputStream stream(byte[] message) {
      return new ByteArrayInputStream(message);
    }

    public byte[] parse(InputStream stream) {
      try {
        return stream.readAllBytes();
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
    }
  }
}
