package check;

import kafka.Kafka;
import kafka.tools.StorageTool;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.connect.cli.ConnectStandalone;

/** A Kafka broker and a Connect worker. They share one JVM, which halves the time to start them. */
public class Servers {
  /** Takes the properties files of the broker and of the worker. */
  public static void main(String[] args) {
    var id = Uuid.randomUuid().toString();
    StorageTool.execute(new String[] {"format", "-t", id, "-c", args[0]}, System.err);
    new Thread(() -> Kafka.main(new String[] {args[0]})).start();
    ConnectStandalone.main(new String[] {args[1]});
  }
}
