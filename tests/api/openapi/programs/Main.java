// Uses the generated Java client with the node at the URL in its argument.
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.*;
import org.openapitools.client.model.*;

public class Main {
  public static void main(String[] arguments) throws Exception {
    var client = new ApiClient().setBasePath(arguments[0]);
    var keys = new KeysApi(client);

    var value = Files.writeString(Path.of("value"), "on").toFile();
    keys.putKey("app/flag", "1h", null, null, null, null, null, null, null, null, value);
    System.out.println("get " + get(keys, "app/flag"));

    var isOn = new Comparison().key("app/flag").version(Map.of(">", 0)).value(Map.of("!=", "off"));
    var transaction =
        new Transaction()
            ._if(List.of(new Comparison().key("app/new/a").version(0), isOn))
            .addThenItem(new TransactionThenInner(new GetOperation().get("app/flag")))
            .addThenItem(new TransactionThenInner(new GetOperation().get("missing")))
            .addThenItem(new TransactionThenInner(new PutOperation().put("app/new/a").value("1")))
            .addThenItem(new TransactionThenInner(new DeleteOperation().delete("app/old")))
            .addElseItem(new TransactionThenInner(new GetOperation().get("app/new/a")));
    for (int run = 0; run < 2; run++) {
      var result = new TransactionsApi(client).transact(transaction, null, null, null, null, null);
      var first = result.getResults().get(0).getGetResult();
      System.out.println("transaction " + result.getSucceeded() + " " + first.getValue());
    }

    var page = keys.listKeys("app/", null, null, "/", null, true, null, null, null, null, null);
    var key = page.getEntries().get(0).getListedKey();
    System.out.println("key " + key.getKey() + " " + key.getValue());
    System.out.println("prefix " + page.getEntries().get(1).getCommonPrefix().getPrefix());

    try {
      get(keys, "missing");
    } catch (ApiException error) {
      System.out.println("missing " + error.getCode());
    }
    System.out.println("leader " + new StatusApi(client).getStatus().getLeaderId());
    System.out.println("members " + new MembershipApi(client).listMembers().getMembers().size());
  }

  static String get(KeysApi keys, String key) throws Exception {
    return Files.readString(keys.getKey(key, null, null, null, null, null, null, null).toPath());
  }
}
