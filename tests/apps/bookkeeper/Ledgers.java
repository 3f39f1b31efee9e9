import java.nio.charset.StandardCharsets;
import java.util.Enumeration;
import org.apache.bookkeeper.client.BookKeeper;
import org.apache.bookkeeper.client.LedgerEntry;
import org.apache.bookkeeper.client.LedgerHandle;
import org.apache.bookkeeper.conf.ClientConfiguration;

/**
 * Ledgers URI write LEDGERS ENTRIES: writes ledgers, and prints their ids.
 * Ledgers URI read ENTRIES LEDGER...: checks the content of every entry.
 * Ledgers URI where LEDGER...: prints the bookies of each ledger, from its metadata.
 */
public class Ledgers {
    static final byte[] PASSWORD = "pw".getBytes(StandardCharsets.UTF_8);

    public static void main(String[] args) throws Exception {
        ClientConfiguration c = new ClientConfiguration().setMetadataServiceUri(args[0]).setZkTimeout(10000);
        c.setProperty("diskWeightBasedPlacementEnabled", false);
        try (BookKeeper bk = new BookKeeper(c)) {
            if (args[1].equals("write")) {
                for (int l = 0; l < Integer.parseInt(args[2]); l++) {
                    LedgerHandle h = bk.createLedger(2, 2, 2, BookKeeper.DigestType.CRC32C, PASSWORD);
                    for (int e = 0; e < Integer.parseInt(args[3]); e++) {
                        h.addEntry((h.getId() + ":" + e).getBytes(StandardCharsets.UTF_8));
                    }
                    h.close();
                    System.out.println("ledger " + h.getId());
                }
                return;
            }
            for (int i = args[1].equals("read") ? 3 : 2; i < args.length; i++) {
                LedgerHandle h = bk.openLedger(Long.parseLong(args[i]), BookKeeper.DigestType.CRC32C, PASSWORD);
                if (args[1].equals("where")) {
                    System.out.println("ledger " + args[i] + " on " + h.getLedgerMetadata().getAllEnsembles());
                    continue;
                }
                int n = 0;
                for (Enumeration<LedgerEntry> e = h.readEntries(0, h.getLastAddConfirmed()); e.hasMoreElements(); n++) {
                    String got = new String(e.nextElement().getEntry(), StandardCharsets.UTF_8);
                    if (!got.equals(args[i] + ":" + n)) {
                        throw new IllegalStateException("entry " + n + " of ledger " + args[i] + " is " + got);
                    }
                }
                if (n != Integer.parseInt(args[2])) {
                    throw new IllegalStateException(n + " entries in ledger " + args[i]);
                }
                System.out.println("read " + args[i] + ", " + n + " entries");
            }
        }
    }
}
